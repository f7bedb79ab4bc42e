// Package logstore implements store.Store as an append-only file of checksummed batches, replayed
// into an ordered map in memory. It suits folds that fit in memory; use pebblestore for larger
// ones.
//
// # Files
//
// Open(path) owns path, path+".lock" (held while the store is open) and path+".tmp" (an unfinished
// compaction, removed on open). The log is replaced only by renaming a synced file over it.
//
// # Format 3
//
// A file is a 16-byte header followed by frames. Integers are little-endian, checksums CRC-32C.
//
//	header  "PGSS" | version u16 = 3 | four zero bytes | 0xF3 | zero byte | crc u32 of the 12 bytes before
//	frame   crc u32 of the other 16 header bytes and of the frame's offset as u64
//	        | payload length u32 | payload crc u32 | record count u32 | kind u8 | flags u8 | two zero bytes | payload
//	put     1 | key length uvarint | value length uvarint | key | value
//	delete  2 | key length uvarint | key
//	cursor  3 | length u8 | cursor bytes (kv.Cursor)
//
// Keys are store keys, including the space byte. Frames form groups: flag 1 means that the group
// continues in the next frame, and the last frame ends with the group's only cursor record. The
// first group (kind 'B', the base) is the compacted state when the file was written. Each later
// group (kind 'A') is one Apply. A group takes effect only if its last frame is complete, which
// makes a batch and its cursor atomic. Flag 2, on the first frame of an 'A' group, means that all
// earlier bytes were durable when the frame was written. A delete of the key "\x00purged" means that
// the file may have purged values.
//
// # Recovery
//
// A power loss may keep any subset of the unsynced bytes. A truncated frame or a checksum mismatch
// therefore starts a torn tail, and the file is truncated to the previous group. If a later frame
// has flag 2, however, the bad frame had been synced and the file is corrupt. For that and all
// other damage, Open returns ErrCorrupt with the offset and leaves the file unchanged. The base
// group is never torn, because it is synced before the rename.
//
// A file with one damaged byte thus either fails to open, or opens at an earlier batch after which
// no sync is recorded. Under Sync, that happens only for damage in the last batch, and drops only
// that batch.
//
// # Format 2
//
// Format 2 is the format of the Rust library slipstream. ReadV2, ImportV2 and ExportV2 are
// byte-compatible with it, and Open reads it. A format 2 file is left untouched until the first
// write, which converts it to format 3.
//
// The package is frozen: it keeps working, and gets no new features.
package logstore
