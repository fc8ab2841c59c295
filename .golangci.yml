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

    # The layers of ARCHITECTURE.md, from the top. Each rule denies the packages of one layer to the whole engine,
    # except for the directories of higher layers, which follow the "!". A new package therefore starts as a leaf.
    depguard:
      rules:
        top:
          deny:
            - pkg: github.com/inelpandzic/imdgo/admin
            - pkg: github.com/inelpandzic/imdgo/contrib
            - pkg: github.com/inelpandzic/imdgo/imdgotest
            - pkg: github.com/inelpandzic/imdgo/internal/subprocess
            - pkg: github.com/inelpandzic/imdgo/internal/testutil
        stores:
          files: ["${config-path}/contrib/{cachestore,sessionstore}/*"]
          allow: [$gostd, github.com/inelpandzic/imdgo$]
        root:
          files: [&engine "${config-path}/{eviction,forward,fsm,internal,monitor,snapshot}/**"]
          deny:
            - pkg: github.com/inelpandzic/imdgo$
            - pkg: github.com/inelpandzic/imdgo/internal/manage

        # Maps, and what operators see of them.
        status:
          files: [*engine, "!**/manage/*"]
          deny: [pkg: github.com/inelpandzic/imdgo/internal/status$]
        sampler:
          files: [*engine, "!**/{manage,status}/*"]
          deny: [pkg: github.com/inelpandzic/imdgo/internal/status/sampler]
        loader:
          files: [*engine, "!**/{manage,status}/*"]
          deny: [pkg: github.com/inelpandzic/imdgo/internal/loader$]
        kv:
          files: [*engine, "!**/{manage,status,loader}/*"]
          deny: [pkg: github.com/inelpandzic/imdgo/internal/kv$]
        kv-parts:
          files: [*engine, "!**/{manage,status,loader,kv}/*"]
          deny:
            - pkg: github.com/inelpandzic/imdgo/internal/kv/checkin
            - pkg: github.com/inelpandzic/imdgo/internal/kv/invalidation
            - pkg: github.com/inelpandzic/imdgo/internal/kv/local
            - pkg: github.com/inelpandzic/imdgo/internal/kv/registry
            - pkg: github.com/inelpandzic/imdgo/internal/relay
        config:
          files: [*engine, "!**/{manage,status,loader,kv}/*"]
          deny: [pkg: github.com/inelpandzic/imdgo/internal/config$]

        # The cluster.
        node:
          files: [*engine, &maps "!**/{manage,status,sampler,catalog,loader,kv,local,config}/*"]
          deny: [pkg: github.com/inelpandzic/imdgo/internal/node]
        partition:
          files: [*engine, *maps, "!**/node/*"]
          deny:
            - pkg: github.com/inelpandzic/imdgo/internal/confirm
            - pkg: github.com/inelpandzic/imdgo/internal/partition
        membership:
          files: [*engine, *maps, "!**/{node,partition}/*"]
          deny: [pkg: github.com/inelpandzic/imdgo/internal/membership$]
        membership-parts:
          files: [*engine, *maps, "!**/{node,partition,membership}/*"]
          deny:
            - pkg: github.com/inelpandzic/imdgo/internal/membership/lifecycle
            - pkg: github.com/inelpandzic/imdgo/internal/membership/failover
            - pkg: github.com/inelpandzic/imdgo/internal/membership/operator
            - pkg: github.com/inelpandzic/imdgo/internal/membership/budget
            - pkg: github.com/inelpandzic/imdgo/internal/membership/clocksync
            - pkg: github.com/inelpandzic/imdgo/internal/membership/upgrade
        health-and-lease:
          files: [*engine, *maps, "!**/{node,partition,membership,confirm}/*", "!**/membership/upgrade/*"]
          deny:
            - pkg: github.com/inelpandzic/imdgo/internal/lease
            - pkg: github.com/inelpandzic/imdgo/internal/membership/health

        # One Raft group.
        group:
          files: [*engine, *maps, &cluster "!**/{node,partition,membership,health,lease,confirm,lifecycle,failover,operator,budget,clocksync,upgrade,registry,invalidation,checkin}/*"]
          deny:
            - pkg: github.com/inelpandzic/imdgo/internal/raft/group
            - pkg: github.com/inelpandzic/imdgo/monitor
        replication:
          files: [*engine, *maps, *cluster, "!**/{group,monitor}/*"]
          deny:
            - pkg: github.com/inelpandzic/imdgo/forward
            - pkg: github.com/inelpandzic/imdgo/internal/kv/watch
            - pkg: github.com/inelpandzic/imdgo/internal/raft/proposer
            - pkg: github.com/inelpandzic/imdgo/internal/raft/raftrpc
        state:
          files: [*engine, *maps, *cluster, &raft "!**/{group,monitor,forward,watch,proposer,raftrpc}/*"]
          deny:
            - pkg: github.com/inelpandzic/imdgo/fsm
            - pkg: github.com/inelpandzic/imdgo/internal/raft/datadir
            - pkg: github.com/inelpandzic/imdgo/internal/transport/rpc
        storage:
          files: [*engine, *maps, *cluster, *raft, "!**/fsm/*"]
          deny:
            - pkg: github.com/inelpandzic/imdgo/internal/memory
            - pkg: github.com/inelpandzic/imdgo/internal/store

        # All other packages are leaves. They import only errs, wait and the base, which imports no other package here.
        leaves:
          files: [*engine, *maps, *cluster, *raft, "!**/{fsm,memory,store,datadir,rpc,discovery,quorum,placement,relay}/*"]
          list-mode: lax
          deny: [pkg: github.com/inelpandzic/imdgo]
          allow:
            - github.com/inelpandzic/imdgo/internal/encoding/codec
            - github.com/inelpandzic/imdgo/internal/encoding/protocol
            - github.com/inelpandzic/imdgo/internal/errs
            - github.com/inelpandzic/imdgo/internal/failpoint
            - github.com/inelpandzic/imdgo/internal/guard
            - github.com/inelpandzic/imdgo/internal/panics
            - github.com/inelpandzic/imdgo/internal/wait
        base:
          files: ["${config-path}/internal/{encoding/codec,encoding/protocol,failpoint,guard,panics}/*"]
          deny: [pkg: github.com/inelpandzic/imdgo]
