package lifecycle

import "testing"

func TestContactsAreBoundedAndExpire(t *testing.T) {
	s := newSubject("abc")
	for _, name := range letters("bddefghijklmnopqrstuvwxyz") {
		s.send(StatusRequest{From: newID(name, b1.Incarnation())})
	}
	expect(t, "contacts", first[Poll](s.send(Tick{})).Also, letters("defghijklmnopqrs"))
	s.wait(contactTTL + 1)
	expect(t, "expired contacts", first[Poll](s.send(Tick{})).Also, nil)
	s.send(StatusRequest{From: newID("z", 1)})
	s.grants(a1, 1)
	expect(t, "a new contact and the bootstrapper", first[Poll](s.send(Tick{})).Also, letters("za"))
}
