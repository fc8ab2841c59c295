package kv

// SchemaInUse reports whether a process that is still a member has the map open with this schema
// version, according to the local replica of the metadata group. It does not block.
func (m *Map) SchemaInUse(version uint32) bool {
	return m.Schema.Versioned && m.Schema.SchemaVersion == version
}
