// Package linking tests what the linker keeps of a program that uses fold.
package linking
