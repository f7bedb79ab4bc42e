package client

import (
	"testing"

	"google.golang.org/protobuf/proto"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
)

func TestABatchIsCountedAsItIsSent(t *testing.T) {
	headers := []Header{{}, {Name: "n"}, {Name: "n", Value: make([]byte, 200)}}
	wired := []*novav1.Header{{}, {Name: "n"}, {Name: "n", Value: make([]byte, 200)}}
	for _, n := range []int{0, 1, 127, 128, 20_000} {
		for _, match := range []*uint64{nil, new(uint64(0)), new(uint64(300))} {
			body := make([]byte, n)
			want := 5 + proto.Size(&novav1.AppendSessionRequest{Message: &novav1.AppendSessionRequest_Batch{
				Batch: &novav1.Batch{Records: []*novav1.Record{{Body: body}, {Headers: wired}}, MatchSeqNum: match},
			}})
			b := batch{match: match, wire: wireSize([]Record{{Body: body}, {Headers: headers}})}
			if got := int(b.size()); got != want {
				t.Errorf("a body of %d bytes: counted %d, sent %d", n, got, want)
			}
		}
	}
}

// A batch that is held back for the next one gets no result, so the next one must not come to wait for that.
func TestNoBatchIsHeldBackForOneThatMayWait(t *testing.T) {
	for sent, want := range map[int64]bool{0: false, 2 * commonBodyLimit: true} {
		p := &Producer{queue: []*batch{{wire: 10}, {wire: 10}}}
		if _, _, more := p.next(&connection{sent: sent}); more != want {
			t.Errorf("after %d bytes: more is %v", sent, more)
		}
	}
}
