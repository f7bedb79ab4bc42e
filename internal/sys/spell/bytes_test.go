package spell

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestHexIsRefusedUntilItHasThePrefix(t *testing.T) {
	random := rand.NewChaCha8([32]byte{1})
	for i := range 2000 {
		want := make([]byte, []int{6, 8, 9, 16, 20, 32, 48, 64}[i%8])
		_, _ = random.Read(want) // it never fails
		spaced := fmt.Sprintf("% X", want)
		for _, text := range []string{
			fmt.Sprintf("%x", want), fmt.Sprintf("%X", want), fmt.Sprintf("%#x", want), fmt.Sprintf("%#X", want), fmt.Sprintf("%x\n", want),
			spaced, strings.ReplaceAll(spaced, " ", ":"), strings.ReplaceAll(spaced, " ", "-"), fmt.Sprintf("%x\n%x", want[:3], want[3:]),
		} {
			if _, err := ParseBytes(text); !errors.Is(err, ErrLooksLikeHex) {
				t.Fatalf("%q: %v", text, err)
			}
			if got, err := ParseBytes(HexPrefix + text); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("hex:%q gives %x, %v", text, got, err)
			}
		}
	}
}

func TestSpellingsOfBytes(t *testing.T) {
	for text, want := range map[string]any{
		"": "", "hex:": "", "/wA=": "ff00", "_wA": "ff00", "abc": "69b7", "1000": "d74d34", "DEADBEEF": "0c4003044105",
		"base64:0123456789ab": "d35db7e39ebbf3d69b", "hex:0a:1B:\n  2c": "0a1b2c",
		"1F": ErrLooksLikeHex, "0x1F": ErrLooksLikeHex, "0a1b2c": ErrLooksLikeHex, "0a1B2c3D4e5F6071": ErrLooksLikeHex,
		"01234567-89ab-cdef-0123-456789abcdef": ErrLooksLikeHex, "123456789abcdef": errOddHex, "0x123": errOddHex,
		"hex:123": errNotHex, "hex:1:2": errNotHex, "hex:zz": errNotHex, "sha256:0a1b": errNotBytes, "base64:hex:00": errNotBytes,
	} {
		b, err := ParseBytes(text)
		var got any = hex.EncodeToString(b)
		if err != nil {
			got = err
		}
		if got != want {
			t.Errorf("%q gives %v, want %v", text, got, want)
		}
	}
}

// Earlier releases printed plain base64. In it a small number is mostly the hex digit A.
func TestPlainBase64OfNumbersIsRead(t *testing.T) {
	for _, size := range []int{3, 6, 8, 9, 12, 16, 24, 48} {
		for n := range int64(5000) {
			want := big.NewInt(n).FillBytes(make([]byte, size))
			text := base64.StdEncoding.EncodeToString(want)
			if got, err := ParseBytes(text); err != nil || !bytes.Equal(got, want) || FormatBytes(want) != text {
				t.Fatalf("%s gives %x, %v", text, got, err)
			}
		}
	}
}
