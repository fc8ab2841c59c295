# One configuration for every module of the repository. Run it with "make lint".
version: "2"

run:
  relative-path-mode: cfg
  allow-parallel-runners: true

formatters:
  enable: [gofmt]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

linters:
  default: none
  enable: [depguard, errcheck, govet, ineffassign, lll, misspell, revive, staticcheck, unused]

  exclusions:
    rules:
      # Programs, tests and their helpers are above all layers.
      - linters: [depguard]
        path: ^(bench|cmd|contrib/(otel|prometheus)|examples|internal/testutil|test)/|_test\.go$
      # A deferred Close or RemoveAll is cleanup. Code that writes a file checks Close explicitly.
      - linters: [errcheck]
        source: ^\s*defer .*\.(Close|RemoveAll)\(
      # Tests and examples clean up, start calls that are meant to block, and assert on the effects.
      - linters: [errcheck]
        path: _test\.go$
        source: ^\s*(go|defer) |\.(Close|Set\w*Deadline)\(
      # This file holds CSS in a raw string, where a line break would change the output.
      - linters: [lll]
        path: ^bench/internal/report/svg\.go$

  settings:
    errcheck:
      exclude-functions:
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        # Results go through the buffer of cli.show, which checks the one real write.
        - (github.com/inelpandzic/imdgo/cmd/imdgo.printer).printf
        - (github.com/inelpandzic/imdgo/cmd/imdgo.printer).write

    lll:
      line-length: 120
      tab-width: 4

    revive:
      rules:
        - name: exported
          arguments: [disable-stuttering-check]
        - name: package-comments

    staticcheck:
      checks: [all, -QF*] # QF checks are editor refactorings, not findings

    # Go's ban on import cycles keeps most packages in their order. These rules add what it cannot see.
    depguard:
      rules:
        # These start goroutines that package panics does not guard, or link package testing.
        helpers:
          deny:
            - pkg: github.com/inelpandzic/imdgo/internal/subprocess
            - pkg: github.com/inelpandzic/imdgo/internal/testutil
        # The stores use only the public API, as a user's own would.
        stores:
          files: ["${config-path}/contrib/{cachestore,sessionstore}/*"]
          allow: [$gostd, github.com/inelpandzic/imdgo$]

        # The layers of ARCHITECTURE.md, from the top. Each rule denies one layer, with its subpackages, to all layers
        # below it. A new directory therefore starts in the lowest.
        maps:
          files:
            - &engine "${config-path}/{eviction,forward,fsm,internal,monitor,snapshot}/**"
            - &maps "!${config-path}/internal/{config,kv,loader,manage,relay,status}/**"
          deny:
            - pkg: github.com/inelpandzic/imdgo/internal/config
            - pkg: github.com/inelpandzic/imdgo/internal/kv
            - pkg: github.com/inelpandzic/imdgo/internal/loader
            - pkg: github.com/inelpandzic/imdgo/internal/manage
            - pkg: github.com/inelpandzic/imdgo/internal/relay
            - pkg: github.com/inelpandzic/imdgo/internal/status
        cluster:
          files:
            - *engine
            - *maps
            - &cluster "!${config-path}/internal/{confirm,lease,membership,node,partition}/**"
          deny:
            - pkg: github.com/inelpandzic/imdgo/internal/confirm
            - pkg: github.com/inelpandzic/imdgo/internal/lease
            - pkg: github.com/inelpandzic/imdgo/internal/membership
            - pkg: github.com/inelpandzic/imdgo/internal/node
            - pkg: github.com/inelpandzic/imdgo/internal/partition
        group:
          files:
            - *engine
            - *maps
            - *cluster
            - "!${config-path}/{eviction,forward,fsm,snapshot}/**"
            - "!${config-path}/internal/{memory,placement,raft,store}/**"
          deny:
            - pkg: github.com/inelpandzic/imdgo/eviction
            - pkg: github.com/inelpandzic/imdgo/forward
            - pkg: github.com/inelpandzic/imdgo/fsm
            - pkg: github.com/inelpandzic/imdgo/snapshot
            - pkg: github.com/inelpandzic/imdgo/internal/memory
            - pkg: github.com/inelpandzic/imdgo/internal/placement
            - pkg: github.com/inelpandzic/imdgo/internal/raft
            - pkg: github.com/inelpandzic/imdgo/internal/store
