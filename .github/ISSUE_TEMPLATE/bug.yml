name: Bug report
description: imdgo does not behave as documented.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >
        Report vulnerabilities [privately](https://github.com/inelpandzic/imdgo/security/advisories/new).
        Remove secrets, tokens and cached values from everything that you paste here.
  - type: textarea
    id: behavior
    attributes:
      label: What happened, and what did you expect?
      description: Mention any deployment, crash or network problem that preceded it.
    validations:
      required: true
  - type: textarea
    id: doctor
    attributes:
      label: Output of `imdgo doctor`
      description: >
        Run it against an affected instance; docs/operating.md explains how. If your service does not serve
        the management API, paste the result of `cache.Cluster().Problems()`.
      render: text
    validations:
      required: true
  - type: textarea
    id: setup
    attributes:
      label: Versions and setup
      description: >
        The output of `go version` and `go list -m github.com/inelpandzic/imdgo`, the number of instances,
        where they run, and the options that you pass to `imdgo.New`.
    validations:
      required: true
  - type: textarea
    id: reproduce
    attributes:
      label: Steps to reproduce
      description: A failing test helps most. Package `imdgotest` runs a cluster, with faults, in one process.
  - type: textarea
    id: logs
    attributes:
      label: Logs
      description: From all affected instances, around the time of the problem.
      render: text
