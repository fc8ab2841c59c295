package value

// MustKeyCodec returns the codec of a supported key type.
func MustKeyCodec[K Key]() *KeyCodec[K] {
	c, err := NewKeyCodec[K]()
	if err != nil {
		panic(err)
	}
	return &c
}

func KeyKindOf[K Key]() KeyKind            { return MustKeyCodec[K]().Kind() }
func EncodeKey[K Key](k K) string          { return MustKeyCodec[K]().Encode(k) }
func DecodeKey[K Key](s string) (K, error) { return MustKeyCodec[K]().Decode(s) }
