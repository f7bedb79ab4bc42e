package shop

import (
	"context"
	"errors"
	"time"

	pb "github.com/typedfold/fold/examples/ledger/gen/shop/v1"
	sf "github.com/typedfold/fold/examples/ledger/gen/shop/v1/shopv1fold"
)

// Apply notes what is to be sent, and sends nothing.
func Apply(tx *sf.ShopTx, r sf.ShopRecord) error {
	switch e := r.Value.Kind.(type) {
	case *pb.Event_Ordered:
		return errors.Join(tx.Request.Put(&pb.Request{Id: e.Ordered.Request}), tx.Mail.Put(e.Ordered))
	case *pb.Event_Claimed:
		return tx.Mail.Put(e.Claimed)
	case *pb.Event_Sent:
		return tx.Mail.Delete(sf.MailKey{Request: e.Sent})
	case *pb.Event_Forgotten:
		return tx.Request.Delete(sf.RequestKey{ID: e.Forgotten})
	}
	return nil
}

// Order places an order once, however often its request is repeated.
func Order(ctx context.Context, p *sf.ShopProjection, request, email string) error {
	_, err := p.Decide(ctx, func(v sf.ShopView) ([]*pb.Event, error) {
		if placed, err := v.Request.Has(ctx, sf.RequestKey{ID: request}); placed || err != nil {
			return nil, err
		}
		return []*pb.Event{{Kind: &pb.Event_Ordered{Ordered: &pb.Mail{Request: request, To: email}}}}, nil
	})
	return err
}

// SendMail sends each mail that it can claim. send must take less than a minute.
func SendMail(ctx context.Context, p *sf.ShopProjection, s *sf.ShopStream, now func() time.Time, send func(*pb.Mail) error) (err error) {
	for row, listErr := range p.Mail.List(ctx, sf.MailAll()) {
		if listErr != nil {
			return errors.Join(err, listErr)
		}
		mail, failed := claim(ctx, p, row.Key, now())
		if mail != nil && failed == nil {
			if failed = send(mail); failed == nil {
				_, failed = s.Append(ctx, &pb.Event{Kind: &pb.Event_Sent{Sent: mail.Request}})
			}
		}
		err = errors.Join(err, failed) // one bad address must not hold up the others
	}
	return err
}

// claim returns the mail, or nil if it is sent or another replica has it.
func claim(ctx context.Context, p *sf.ShopProjection, k sf.MailKey, now time.Time) (claimed *pb.Mail, err error) {
	_, err = p.Decide(ctx, func(v sf.ShopView) ([]*pb.Event, error) {
		mail, ok, err := v.Mail.Get(ctx, k)
		claimed = nil
		if !ok || mail.ClaimedUntil > now.Unix() { // this function may run again
			return nil, err
		}
		claimed, mail.ClaimedUntil = mail, now.Add(time.Minute).Unix()
		return []*pb.Event{{Kind: &pb.Event_Claimed{Claimed: mail}}}, nil
	})
	return claimed, err
}

// Forget removes up to 1,000 request IDs from before a time.
func Forget(ctx context.Context, p *sf.ShopProjection, s *sf.ShopStream, before time.Time) (err error) {
	var events []*pb.Event
	for row, err := range p.Request.List(ctx, sf.RequestAll()) {
		if err != nil {
			return err
		}
		if row.Time.Before(before) && len(events) < 1000 {
			events = append(events, &pb.Event{Kind: &pb.Event_Forgotten{Forgotten: row.Key.ID}})
		}
	}
	if len(events) > 0 {
		_, err = s.Append(ctx, events...)
	}
	return err
}
