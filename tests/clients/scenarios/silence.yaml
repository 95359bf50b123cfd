# A machine fails without refusing connections, or is merely slow. No step measures a time: a call
# that depends on leaving a node early has a timeout that ends before its first send or dial does.

- name: a node freezes, and no call fails and no lease is lost
  wrappers: one
  play: silence
  each_case: true
  cases:
    the leader: {cluster: reachable nodes, through: list, first: leader}
    the leader behind a balancer: {cluster: hidden nodes, through: balancer, first: leader}
    a follower that the client uses: {cluster: hidden nodes, through: list, first: follower}
    the first address of the only name: {cluster: hidden nodes with names, through: name, first: leader}
  cluster: $cluster
  serve: {lease_ms: 7500}
  steps:
    - reach: {through: $through, first: $first}
    - busy_client
    - idle_client
    - start: {lease_ms: 7500}
    - began
    - freeze
    - idle_call
    - new_client
    - heartbeats: 1
    - open
    - ended: {outcome: ran}
    - busy_calls: 3

- name: an attempt that the program has supplied is not resent while its node is paused
  wrappers: [once]
  play: silence
  each_case: true
  cluster: hidden nodes
  client: {timeout_ms: 25000, send_timeout_ms: 9500}
  steps:
    - reach: {through: list, first: follower}
    - hold
    - call: {ended: {outcome: in_progress}}
    - idle_client
    - freeze
    - start: {attempt: mine}
    # The pause lasts until this later call has found the node silent, and has left it.
    - idle_call
    - heal
    # After a resend, the outcome would be unknown, and the error would name the attempt.
    - ended: {outcome: in_progress, attempt: null}

- name: a new client leaves a silent first endpoint
  wrappers: one
  play: silence
  each_case: true
  cluster: reachable nodes
  each: {first: [frozen, dropping]}
  steps:
    - reach: {through: list, first: $first}
    - hurried_client

- name: a new client gets past the silent first address of its only name
  wrappers: one
  play: silence
  each_case: true
  cluster: hidden nodes with names
  each: {first: [frozen, dropping]}
  steps:
    - reach: {through: name, first: $first}
    - busy_client
    - busy_calls: 3

- name: a planned transfer fails no call
  wrappers: one
  play: silence
  each_case: true
  cluster: reachable nodes
  steps:
    - reach: {through: list, first: leader}
    - busy_client
    - transfer
    - busy_calls: 3
    - transfer
    - busy_calls: 3

- name: a distant leader fails no call
  wrappers: one
  play: silence
  each_case: true
  cluster: nodes behind relays
  steps:
    - reach: {through: list, first: leader}
    - distance: 300
    - busy_client
    - busy_calls: 2

- name: the longest supported round trip fails no call, also after a transfer
  wrappers: one
  play: silence
  each_case: true
  cluster: nodes behind relays
  steps:
    - reach: {through: list, first: leader}
    - busy_client
    - http_distance: 300
    - busy_calls: 1
    - transfer
    - busy_calls: 2

- name: a slow cluster fails no call, and gets no second write
  wrappers: one
  play: silence
  each_case: true
  cluster: three nodes
  steps:
    - slow_call: 1500

- name: a stalled event loop fails no call
  wrappers: [once]
  each_case: true
  cluster: three nodes
  steps:
    - start: {call: blocker, key: blocker}
    - began: {call: blocker}
    - fault: {op: acquire, key: k, do: {delay_ms: 500}}
    - start
    - fired: 1
    - start: {call: first, key: first, by: new}
    - open: {call: blocker, block_ms: 1200}
    - ended: {call: blocker, outcome: ran}
    - began
    - open
    - ended: {outcome: ran}
    - began: {call: first}
    - open: {call: first}
    - ended: {call: first, outcome: ran}

- name: responses within 250 ms cause no extra request
  wrappers: one
  play: link
  needs: [keep-connection]
  steps:
    - listen
    - only_commands: 100
