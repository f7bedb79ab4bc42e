// Package publishing tests nodes that publish artifacts and start from them, on a real server and under kill -9.
package publishing
