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
      # Programs and test suites are above all layers.
      - linters: [depguard]
        path: ^(bench|cmd|contrib|examples|internal/testutil/rpctest|test)/
      # A deferred Close or RemoveAll is cleanup. Code that writes a file checks Close explicitly.
      - linters: [errcheck]
        source: ^\s*defer .*\.(Close|RemoveAll)\(
      # Tests and examples clean up, start calls that are meant to block, and assert on the effects.
      - linters: [errcheck]
        path: _test\.go$
        source: ^\s*(go|defer) |\.(Close|Set\w*Deadline)\(
      # These files hold Markdown and CSS in raw strings, where a line break would change the output.
      - linters: [lll]
        path: ^(test/system/chaos/evidence|bench/internal/report/svg)\.go$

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

    # The layers of ARCHITECTURE.md, from the top. Each rule denies the packages of its layer to all
    # files but those of higher layers, so a new package starts at the bottom.
    depguard:
      rules:
        layer-10-admin:
          files:
            - "!$test"
          deny:
            - pkg: github.com/inelpandzic/imdgo/admin
            - pkg: github.com/inelpandzic/imdgo/imdgotest
            - pkg: github.com/inelpandzic/imdgo/internal/testutil/rpctest
        layer-9-api:
          files:
            - "!$test"
            - "!${config-path}/{admin,imdgotest}/*.go"
          deny:
            - pkg: github.com/inelpandzic/imdgo$
        layer-8-management:
          files:
            - "!$test"
            - "!${config-path}/*.go"
            - "!${config-path}/{admin,imdgotest}/*.go"
          deny:
            - pkg: github.com/inelpandzic/imdgo/internal/manage$
            - pkg: github.com/inelpandzic/imdgo/internal/status/sampler
        layer-7-node:
          files:
            - "!$test"
            - "!${config-path}/*.go"
            - "!${config-path}/{admin,imdgotest}/*.go"
            - "!${config-path}/internal/{manage,status/sampler}/*.go"
          deny:
            - pkg: github.com/inelpandzic/imdgo/internal/node
        layer-6-partitions:
          files:
            - "!$test"
            - "!${config-path}/*.go"
            - "!${config-path}/{admin,imdgotest}/*.go"
            - "!${config-path}/internal/{manage,node,status/sampler}/*.go"
          deny:
            - pkg: github.com/inelpandzic/imdgo/internal/partition
        layer-5-membership:
          files:
            - "!$test"
            - "!${config-path}/*.go"
            - "!${config-path}/{admin,imdgotest}/*.go"
            - "!${config-path}/internal/{manage,node,partition,status/sampler}/*.go"
          deny:
            - pkg: github.com/inelpandzic/imdgo/internal/membership$
        layer-4-health-and-leases:
          files:
            - "!$test"
            - "!${config-path}/*.go"
            - "!${config-path}/{admin,imdgotest}/*.go"
            - "!${config-path}/internal/{manage,membership,node,partition,status/sampler}/*.go"
          deny:
            - pkg: github.com/inelpandzic/imdgo/internal/lease
            - pkg: github.com/inelpandzic/imdgo/internal/membership/health
        layer-3-raft-group:
          files:
            - "!$test"
            - "!${config-path}/*.go"
            - "!${config-path}/{admin,imdgotest}/*.go"
            - "!${config-path}/internal/{lease,manage,membership,membership/health,node,partition,status/sampler}/*.go"
          deny:
            - pkg: github.com/inelpandzic/imdgo/internal/raft/group
            - pkg: github.com/inelpandzic/imdgo/monitor
        layer-2-replication:
          files:
            - "!$test"
            - "!${config-path}/*.go"
            - "!${config-path}/{admin,imdgotest,monitor}/*.go"
            - "!${config-path}/internal/{lease,manage,membership,membership/health,node,partition,raft/group,status/sampler}/*.go"
          deny:
            - pkg: github.com/inelpandzic/imdgo/forward
            - pkg: github.com/inelpandzic/imdgo/internal/kv/watch
            - pkg: github.com/inelpandzic/imdgo/internal/raft/proposer
            - pkg: github.com/inelpandzic/imdgo/internal/raft/raftrpc
        layer-1-state:
          files:
            - "!$test"
            - "!${config-path}/*.go"
            - "!${config-path}/{admin,forward,imdgotest,monitor}/*.go"
            - "!${config-path}/internal/{kv/watch,lease,manage,membership,membership/health,node,partition,raft/group,raft/proposer,raft/raftrpc,status/sampler}/*.go"
          deny:
            - pkg: github.com/inelpandzic/imdgo/fsm
            - pkg: github.com/inelpandzic/imdgo/internal/raft/datadir
            - pkg: github.com/inelpandzic/imdgo/internal/testutil/golden
            - pkg: github.com/inelpandzic/imdgo/internal/transport/rpc
        layer-0-leaves:
          files:
            - "!$test"
            - "!${config-path}/*.go"
            - "!${config-path}/{admin,forward,fsm,imdgotest,monitor}/*.go"
            - "!${config-path}/internal/{kv/watch,lease,manage,membership,membership/health,node,partition,raft/datadir,raft/group,raft/proposer,raft/raftrpc,status/sampler,testutil/golden,transport/rpc}/*.go"
          list-mode: lax
          deny:
            - pkg: github.com/inelpandzic/imdgo
          allow:
            - github.com/inelpandzic/imdgo/internal/encoding/codec
            - github.com/inelpandzic/imdgo/internal/failpoint
            - github.com/inelpandzic/imdgo/internal/encoding/protocol
            - github.com/inelpandzic/imdgo/internal/panics
        base:
          files:
            - "!$test"
            - "${config-path}/internal/{encoding/codec,encoding/protocol,failpoint,panics}/*.go"
          deny:
            - pkg: github.com/inelpandzic/imdgo
