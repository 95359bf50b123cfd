# Which node gets a request, and on which connection. A leader that is no endpoint is down, unless a step starts it.

- name: calls go to the leader while it is up, and else to an endpoint that is up
  <<: &scripted
    wrappers: [once]
    play: scripted
    each_case: true
  steps:
    - endpoints: {down: {state: down}, a: {leader: leader}}
    - route: [a]
    - route: [a]
    - nodes: {leader: {state: up, leader: leader}}
    - route_becomes: leader
    - call: {action: {}}
    - sent: {acquire: [leader], complete: [leader]}
    - nodes: {leader: {state: down}}
    - route: [a]
    - route: [a]

- name: no call waits for a leader that does not respond
  <<: *scripted
  steps:
    - nodes: {leader: {state: frozen}}
    - endpoints: {a: {leader: leader}}
    - route_stays: {to: a, until: {greeting at leader: 1, extend: 3}}
    - call: {action: {}}
    - sent: {acquire: [a], complete: [a]}
    - at_most: {greeting at leader: 1}

- name: a client follows a restored cluster, and never goes back or to another cluster
  <<: *scripted
  steps:
    - endpoints:
        new: {}
        foreign: {state: down, cluster: another, incarnation: 99-00000001}
        first: {state: down, incarnation: 1-9f2c04e1}
        twin: {state: down, incarnation: 1-00000001}
        second: {state: down, incarnation: 2-9f2c04e1}
        tenth: {state: down, incarnation: 10-9f2c04e1}
    - begins_at: new
    - nodes: {new: {state: down}, first: {state: up}}
    - route: [first]
    - nodes: {first: {state: down}, new: {state: up}, foreign: {state: up}, twin: {state: up}}
    - mark
    - extend: {key: route}
    - arrived: {greeting at new: 1, greeting at foreign: 1, greeting at twin: 1}
    - nodes: {second: {state: up}}
    - ended: {outcome: ok}
    - sent: {extend: [second]}
    - nodes: {second: {state: down}, first: {state: up}}
    - mark
    - extend: {key: route}
    - arrived: {greeting at first: 1}
    - nodes: {tenth: {state: up}}
    - ended: {outcome: ok}
    - sent: {extend: [tenth]}

- name: a new client leaves a silent first endpoint
  <<: *scripted
  client: {dial_timeout_ms: $dial_timeout_ms}
  cases:
    it leads: {leader: a, dial_timeout_ms: 600000}
    it follows: {leader: b, dial_timeout_ms: 600000}
    its dial times out before it is slow: {leader: b, dial_timeout_ms: 200}
  steps:
    - endpoints: {a: {state: frozen}, b: {leader: $leader}}
    - call: {began: {may_have_run: false}, action: {}}
    - sent: {acquire: [b]}

- name: a slow dial goes on beside the others
  <<: *scripted
  steps:
    - endpoints: {a: {state: frozen}, b: {state: frozen}}
    - start
    - arrived: {greeting at b: 1}
    - nodes: {a: {state: up}}
    - began

- name: a call stays at a silent leader until it is replaced
  <<: *scripted
  steps:
    - endpoints: {a: {leader: a}, b: {leader: a}, c: {leader: a}}
    - begins_at: a
    - nodes: {a: {state: frozen}}
    - start
    - arrived: {probe at b: 4, probe at c: 4}
    - sent: {acquire: [a]}
    - elect: b
    - began
    - sent: {acquire: [a, {any: [b, c]}]}

- name: a call leaves a silent follower
  <<: *scripted
  steps:
    - endpoints: &followers {a: {leader: x}, b: {leader: x}, c: {leader: x}}
    - begins_at: a
    - nodes: {a: {state: frozen}}
    - start
    - began
    - sent: {acquire: [a, {any: [b, c]}]}

- name: a slow command is sent once, while its node responds to probes
  <<: *scripted
  steps:
    - endpoints: *followers
    - begins_at: a
    - nodes: {a: {holds: [acquire]}}
    - start
    - arrived: {probe at b: 4, probe at c: 4}
    - nodes: {a: {holds: []}}
    - began
    - sent: {acquire: [a]}

- name: a leader change alone closes no connection
  <<: *scripted
  # With the delay, no new connection can open.
  client: &dials {dial_timeout_ms: 1000}
  each: {delay_ms: [0, 1200]}
  steps:
    - endpoints: {a: {leader: old}}
    - begins_at: a
    - route: [a]
    - nodes: {a: {leader: new, delay_ms: $delay_ms}}
    - route: [a]
    - route: [a]
    - same_connection: 3

# The kernel discards what a reset connection has not delivered, and a late complete must still arrive.
- name: a connection that is given up is reset only if it has an acquire
  <<: *scripted
  needs: [reset]
  client: {send_timeout_ms: 1000}
  cases:
    an acquire: {op: acquire, ending: reset, actions: 0}
    a complete: {op: complete, ending: closed, actions: 1}
  steps:
    - endpoints: {a: {holds: [$op, probe]}}
    - start: {attempt: mine}
    - repeat: {times: $actions, steps: [began, open]}
    - connection_ends: {op: $op, as: $ending}

# The dial timeout is also the time that a waiter's probe gets.
- name: waiters share their probes, and stay at a slow node until the leader changes
  <<: *scripted
  wrappers: [lock]
  needs: [library]
  client: *dials
  cases:
    the leader: {leader: a, misses: [&miss {delay_ms: 2500}], probes: 2}
    a gateway: {leader: x, misses: [*miss, *miss], probes: 3, needs: [stay-at-gateway]}
  steps:
    - endpoints: {a: {leader: $leader}, b: {leader: $leader}}
    - begins_at: a
    - repeat: {times: 10, steps: [hold: {key: k<n>}, start: {call: c<n>, key: k<n>}]}
    - waiters: 10
    - mark
    - fail: {at: a, op: probe, with: $misses}
    - arrived: {probe at a: $probes, probe at b: 1}
    - one_probe_per_second: a
    - sent: {acquire: []}
    - nodes: {a: {state: frozen}}
    - elect: b
    - arrived: {acquire at b: 10}
    - repeat: {times: 10, steps: [operator: {do: release, key: k<n>}, began: {call: c<n>}]}

- name: a waiter that leaves a node passes over a frozen one
  <<: *scripted
  wrappers: [lock]
  needs: [library, probe-after-greeting]
  client: *dials
  cases:
    its node goes down: {before: {}, after: {state: down}}
    its node has no leader: {before: {faults: [{op: acquire, code: no_leader, lasts: true}]}, after: {}}
  steps:
    - endpoints: {a: {}, b: {holds: [probe, acquire]}, c: {}}
    - begins_at: a
    - hold
    - nodes: {a: $before}
    - start
    - arrived: {acquire at a: 1}
    - nodes: {a: $after}
    - operator: {do: release}
    - began
    - at_most: {acquire at b: 0}
