package bucket

// CleanerPrefix begins the keys of the cleaners' leases in a heartbeat bucket.
const CleanerPrefix = "cleaner."
