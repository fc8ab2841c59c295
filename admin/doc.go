// Package admin serves a management API for a running cache over HTTP. [Handler] has no
// authentication of its own: put the handler behind the authentication of your application, or pass
// [WithTokenFile].
//
//	mux.Handle("/imdgo/", onlyOperators(http.StripPrefix("/imdgo", admin.Handler(cache))))
//
// [Serve] uses a port of its own. Any node answers for the whole cluster.
//
//	go admin.Serve(ctx, cache, "localhost:6801")
//
// # Paths
//
//	GET    /                                              the console, for a browser
//	GET    /livez  /startupz  /readyz  /readyz/writes     probes, without authentication
//	GET    /metrics                                       for Prometheus
//	GET    /v1/openapi.json                               the OpenAPI description of the paths below
//	GET    /v1/status  /v1/members  /v1/maps  /v1/partitions  /v1/problems  /v1/events  /v1/series  /v1/state-hash
//	POST   /v1/members/{id}:transfer  /v1/members/{id}:drain  /v1/verify  /v1/recover
//	DELETE /v1/members/{id}
//	PATCH  /v1/maps/{map}
//	GET    /v1/maps/{map}/entries
//	DELETE /v1/maps/{map}/entries                         needs the header X-Imdgo-Confirm with the text of {map}
//	GET    /v1/maps/{map}/entries/{key}                   also HEAD, PUT and DELETE
//	POST   /v1/maps/{map}/entries/{key}:expire
//	POST   /v1/maps/{map}/entries:get                     also :list, :set, :delete and :expire
//
// {map} is ~default for the default map. If the name of a map begins with ~, write another ~ before
// it. Percent-encode IDs and keys. The imdgo command uses this API: run `imdgo help`.
//
// # Proxies
//
// Proxies decode and shorten paths, and change headers. So the requests of the last row have the
// key, the value and the conditions in their content, and confirm a change with {"applied": "yes"}:
//
//	curl localhost:6801/v1/maps/users/entries:get -d '{"key": "user/42"}'
//
// The console and the command always use these requests. For :get and :list, the role read is
// enough. If the name of a map has a slash, write ~64- and the name as base64 for {map}.
//
// # Requests
//
// Values are JSON. A client can write texts, numbers, booleans, and bytes as {"base64": "…"}. JSON
// does not tell the Go types of other values: delete such an entry, and let your program load it
// again.
//
// The header ETag has the version of the entry. With If-Match, a request changes the entry only if
// the entry still has this version. With If-None-Match: *, a PUT stores the value only if there is
// no entry. Otherwise the status is 412, and the body has the present version.
//
// /v1/recover needs the header X-Imdgo-Confirm with the ID of the member that answers.
//
// Errors are problem documents as in RFC 9457. If a write has failed, the field "applied" is "no",
// or "unknown" if the write may be applied.
//
// # Limits
//
// A request has at most 16 KiB of headers and a value of 2 MiB. All large responses together take
// at most 24 MiB. If there is no room for another response, its request waits for a second, and
// then gets the status 503. [Serve] keeps at most 256 connections. Beyond that, Serve closes the
// oldest idle one.
package admin
