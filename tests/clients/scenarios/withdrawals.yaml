# An acquire is given up, and its grant has committed. The generator has the attempts that nobody resumes.

- name: an attempt that runs out of time is withdrawn, unless its error names it
  wrappers: [once, lease, once_many, middleware]
  client: {timeout_ms: 1000}
  cases:
    fresh: {grant: fresh, freed: {any: [absent, trace]}, wrappers: [once]}
    took over: {grant: took over, freed: trace}
  steps:
    - given: $grant
    - fault: {op: acquire, do: lose_answer, lasts: true}
    - start
    - fired: 2
    - given_up: $freed

- name: an attempt that is cancelled is withdrawn, unless its error names it
  wrappers: [once, lease, once_many]
  needs: [cancel, cancel-early]
  client: {timeout_ms: 1000}
  steps:
    - given: took over
    - fault: {op: acquire, do: lose_answer, lasts: true}
    - start
    - fired: 2
    - cancel
    - given_up: trace

- name: an attempt that the program has supplied is never withdrawn
  wrappers: [once, lease]
  client: {timeout_ms: 1000}
  cases:
    it runs out of time: {cancels: 0}
    it is cancelled: {cancels: 1, needs: [cancel, cancel-early]}
  steps:
    - fault: {op: acquire, do: lose_answer, lasts: true}
    - start: {attempt: mine}
    - record: held
    - repeat: {times: $cancels, steps: [cancel]}
    - ended: {outcome: {any: [cancelled, unknown, unavailable]}}
    - resume: {attempt: mine}
