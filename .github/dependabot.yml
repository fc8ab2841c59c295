version: 2
updates:
  # One pull request for all modules: the nested ones replace the root module, so they must move with it.
  # test/compat is absent because it pins old and new versions on purpose.
  - package-ecosystem: gomod
    directories:
      - /
      - /bench
      - /contrib/otel
      - /contrib/prometheus
      - /examples/catalog
      - /examples/stores
      - /test/system
    # Raising these minimum versions breaks programs with other HashiCorp libraries; see docs/compatibility.md.
    ignore:
      - dependency-name: github.com/hashicorp/raft
      - dependency-name: github.com/hashicorp/raft-boltdb/v2
      - dependency-name: github.com/hashicorp/go-metrics
      - dependency-name: github.com/armon/go-metrics
      - dependency-name: github.com/inelpandzic/imdgo
    schedule:
      interval: weekly
    groups:
      go-modules:
        patterns: ["*"]
    commit-message:
      prefix: deps

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
    commit-message:
      prefix: ci
