package kv

import (
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// MaxTagLength is the maximum length of a tag, in bytes. Any key can serve as a tag.
const MaxTagLength = command.MaxKey

// ErrTagsTooLarge tells an ErrTooLarge that concerns tags from one that concerns a value.
var ErrTagsTooLarge = fmt.Errorf("%w", errs.ErrTooLarge)

// encodeTags encodes the tags of an entry, and checks them.
func encodeTags(names []string) (command.Tags, error) {
	tags := command.NewTags(names)
	if err := checkTagNames(names); err != nil {
		return nil, err
	}
	if tags.Len() > command.MaxTags {
		return nil, fmt.Errorf("%w: %d tags (max %d)", ErrTagsTooLarge, tags.Len(), command.MaxTags)
	}
	return tags, nil
}

func checkTagNames(names []string) error {
	for _, name := range names {
		if name == "" {
			return errs.Invalidf("tag is empty")
		}
		if len(name) > MaxTagLength {
			return fmt.Errorf("%w: tag is %d bytes (max %d)", ErrTagsTooLarge, len(name), MaxTagLength)
		}
	}
	return nil
}
