package eviction

// list is an intrusive queue of entries, linked through their hooks.
type list[E Item[E]] struct {
	newest, oldest E
	len            int
	cost           int64
}

// push adds e, which must not be in any queue, as the newest entry. id identifies l.
func (l *list[E]) push(e E, id queueID) {
	var none E
	h := e.Hook()
	h.prev = none
	h.next = l.newest
	h.setQueue(id)
	h.setOrigin(noQueue)
	if l.newest == none {
		l.oldest = e
	} else {
		l.newest.Hook().prev = e
	}
	l.newest = e
	l.len++
	l.cost += e.Cost()
}

// remove removes e, which must be in l.
func (l *list[E]) remove(e E) {
	var none E
	h := e.Hook()
	if h.prev == none {
		l.newest = h.next
	} else {
		h.prev.Hook().next = h.next
	}
	if h.next == none {
		l.oldest = h.prev
	} else {
		h.next.Hook().prev = h.prev
	}
	h.prev = none
	h.next = none
	h.setQueue(noQueue)
	l.len--
	l.cost -= e.Cost()
}
