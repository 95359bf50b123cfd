# An acquire is resent, and its first copy arrives much later. The link keeps that copy.

- name: a late acquire does not take the key again after the action has thrown
  wrappers: [once, lease, once_many, middleware, run]
  play: link
  each_case: true
  cases:
    fresh: {grant: fresh, left: {any: [absent, trace]}}
    manual: {grant: manual, left: trace}
  steps:
    - listen
    - given: $grant
    - intercept: [acquire, ending]
    - start
    - delay_first_acquire
    - began
    - open: {then: throw}
    # Until the cluster has confirmed the ending, a withdrawal could erase the record.
    - held: ending
    - cut: ending
    - held: ending
    - never_sent: withdrawal
    - recover: ending
    - ended: {outcome: failed}
    - answered: withdrawal
    - deliver_copies
    - record: {is: $left}

- name: a lease that is kept is not withdrawn after a resend
  wrappers: [once, run]
  play: link
  steps:
    - listen
    - given: manual
    - intercept: [acquire]
    - start: {on_error: keep}
    - delay_first_acquire
    - began
    - open: {then: throw}
    - ended: {outcome: failed}
    - lease: keep
    - never_sent: withdrawal

- name: an attempt that the program has supplied is not withdrawn after a resend
  wrappers: [once, lease]
  play: link
  steps:
    - listen
    - intercept: [acquire]
    - start: {attempt: mine}
    - delay_first_acquire
    - began
    - open: {then: throw}
    - ended: {outcome: failed}
    - record: {is: {any: [absent, trace]}}
    - close
    - never_sent: withdrawal

- name: a resend that finds another holder reports that, and withdraws its attempt
  wrappers: [once, lease, once_many, middleware, run]
  play: link
  each_case: true
  steps:
    - listen
    - hold
    - intercept: [acquire]
    - start
    - delay_first_acquire
    - ended: {outcome: in_progress}
    - answered: withdrawal
    - operator: {do: release}
    - deliver_copies
    - record: absent

- name: a resend that finds another fingerprint reports that
  wrappers: [once, lease, run]
  play: link
  each_case: true
  steps:
    - listen
    - call: {call: a, fingerprint: aaaaaaaaaaaaaaaa, action: {}}
    - intercept: [acquire]
    - start: {fingerprint: bbbbbbbbbbbbbbbb}
    - delay_first_acquire
    - ended: {outcome: mismatch}
    - answered: withdrawal
    - deliver_copies
    - record: complete
