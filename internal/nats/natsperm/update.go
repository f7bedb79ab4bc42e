package natsperm

import (
	"slices"

	"github.com/typedfold/fold/internal/nats/sidebucket"
)

// Update is a change of an existing user's allow lists. It adds Permissions.
type Update struct {
	Permissions
	// Remove has subjects that the user may have, and that Permissions cover or no supported release uses.
	Remove []string
}

// Update returns the change after which a user has u's rights, and can still log in. The user may have the permissions
// that any release has printed for u, in either form.
//
// It removes nothing as long as the exact lists fit in a login, since every earlier list is then a part of them.
// Otherwise it replaces them with the short form. A user who has more than a lean u keeps that.
func (u User) Update() (Update, error) {
	whole := u
	whole.Lean = false
	earlier := whole
	earlier.hasRetired = true
	exact, err := earlier.Permissions()
	if err != nil {
		return Update{}, err
	}

	// u is valid, so the calls below can't fail.
	var update Update
	if exact.Fits() {
		update.Permissions, _ = u.Permissions()
		return update, nil
	}
	update.Permissions, _ = u.ShortPermissions()
	short, _ := earlier.ShortPermissions()
	inUse, _ := whole.ShortPermissions()

	for _, subject := range slices.Concat(exact.Publish, short.Publish) {
		isNeedless := isCovered(update.Publish, subject) || !isCovered(inUse.Publish, subject)
		if isNeedless && !slices.Contains(update.Publish, subject) {
			update.Remove = append(update.Remove, subject)
		}
	}
	slices.Sort(update.Remove)
	update.Remove = slices.Compact(update.Remove)
	return update, nil
}

// retiredRights returns the rights that earlier releases have printed, and that no role has any more. A right that is
// taken from a role belongs here, since its subject still takes room in the logins of existing users.
func retiredRights(bucket string) (rights []Right) {
	for _, request := range []string{"CREATE", "MSG.NEXT", "INFO", "DELETE"} {
		subject := apiPrefix + "CONSUMER." + request + "." + sidebucket.Roster.Stream(bucket) + ".>"
		rights = append(rights, Right{subject, []Role{Observer, Operator}, "List the roster"})
	}
	return rights
}
