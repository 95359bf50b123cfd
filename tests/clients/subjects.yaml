# Who is held to the scenarios, and what each cannot do. A name under `cannot` is a wrapper, or something
# that a scenario `needs`: of every wrapper, or of one, as in lease/cancel. The model of the generator asks
# for such names too. The frameworks under `generated` play only generated scenarios.

rust:
  language: rust
  command: "{rust_driver} async"
  frameworks: [tower]
  databases: {tokio-postgres: [postgresql]}
  cannot:
    <<: &rust
      powertools: Powertools has no Rust edition
      released-fingerprint: the client has only the portable one
      gateway: a gateway's body limit does not apply to an upgraded connection
      http: the client speaks the native protocol
      stay-at-gateway: &silent-follower a waiter leaves any node but the leader if it misses a probe
      doubt-with-holder: &last-response after a resend, a call reports the last response
      probe-after-greeting: &greeted a waiter goes to a node that has just responded to its greeting
      refusal-code: a refusal is an enum, and its message has no code
      fork: a process with a Tokio runtime cannot fork
      lease/see-exit: a drop does not tell how its block was left
      unstarted: an iterator or a future as a result does not compile
      stream: a stream as a result does not compile
      unset-order: a sequential once_many without a choice of order does not compile
      untyped-principal: a principal of another type does not compile
      model: a struct is the model
      surrogate: a string cannot hold a lone surrogate
      middy: Middy is a library for Node.js
      join: &no-request-transaction the client has no transaction of a whole request to join
    once/outlive-lease: &dropped an action whose lease is lost is dropped
    lock/outlive-lease: *dropped
    once_many/outlive-lease: *dropped
    middleware/outlive-lease: *dropped
    keep-only-errors: OnError::Keep also keeps the lease of a future that is dropped
    stubborn: a future that is dropped cannot go on
    tower/compress: axum has no compression of its own, and the workspace does not depend on tower-http

rust-blocking:
  language: rust
  command: "{rust_driver} blocking"
  databases: {tokio-postgres: [postgresql]}
  cannot:
    <<: *rust
    middleware: tower is asynchronous
    cancel: nothing cuts a thread off
    stop-as-loss: &own-error an action that stops for its lost lease fails with its own error
    call-in-task: &thread-per-call the driver makes each call in its own thread

python-threads:
  language: python
  command: "{python} {root}/drivers/python/driver.py threads"
  frameworks: [flask, django-wsgi]
  databases: {psycopg: [postgresql], django: [postgresql, mysql], sqlalchemy: [postgresql, mysql]}
  joins: [django, sqlalchemy]
  cannot: &threads
    <<: &python
      cancel-by-close: a waiting lock raises Unavailable
      stay-lost: a late heartbeat renews a lease whose loss nobody has seen
      middy: Middy is a library for Node.js
    see-hang-up: WSGI does not report that a caller has left
    cancel-early: an interrupt reaches only the main thread, so a driver can raise it only at a gate
    call-in-task: *thread-per-call

python-asyncio:
  language: python
  command: "{python} {root}/drivers/python/driver.py asyncio"
  frameworks: [fastapi, django-asgi]
  generated: [fastapi-http]
  databases: {psycopg: [postgresql], sqlalchemy: [postgresql]}
  joins: [sqlalchemy]
  cannot:
    <<: *python
    lock/outlive-lease: the block of a lost lock is cancelled
    powertools: its idempotency utility is synchronous

python-gevent:
  language: python
  command: "{python} {root}/drivers/python/driver.py gevent"
  frameworks: [flask]
  cannot: *threads

typescript:
  language: typescript
  command: node {root}/drivers/typescript/build/driver.js
  frameworks: [express, fastify, hono]
  databases: {pg: [postgresql]}
  cannot:
    probe-after-greeting: *greeted
    fork: Node.js does not fork
    close-connections: &stays-usable the client stays usable after close, and its idle connections end by their timeout
    close-before-withdrawal: *stays-usable
    powertools/unsure: the utility does not hand the error to its store, so a function calls keep()
    coroutine: a promise has begun when it is made
    decimal: the language has no decimals
    model: types do not exist at run time

java-blocking:
  language: java
  command: "{root}/drivers/java/run blocking"
  databases: {jdbc: [postgresql, mysql]}
  cannot:
    <<: &java
      share-waits: &own-connection each of up to 1,024 waiting locks has a connection, to keep its position
      lock/outlive-lease: the block of a lost lock is interrupted or cancelled
      lock/brief-close: close gives running blocks the client's timeout, which released programs rely on
      powertools: the client has no store for Powertools
      middleware: the servlet filter is a subject of its own
      released-fingerprint: the client has only the portable one
      reset: the JDK's HTTP client does not expose its sockets
      stay-at-gateway: *silent-follower
      doubt-with-holder: *last-response
      probe-after-greeting: *greeted
      fork: a JVM does not fork
      call-in-task: *thread-per-call
      lock/share-threads: each of up to 1,024 waiting locks has a thread for its connection
      lazy-body: a function has run when it returns a publisher
      coroutine: a future has begun when it is made
    lease/see-exit: close() does not learn how its block was left

java-futures:
  language: java
  command: "{root}/drivers/java/run futures"
  databases: {jdbc: [postgresql]}
  cannot:
    <<: *java
    stop-as-loss: *own-error
    see-nesting: a future's later stages run on any thread, so a nested call looks like a duplicate

go:
  language: go
  command: "{root}/drivers/go/driver"
  frameworks: [net-http]
  databases: {database-sql: [postgresql, mysql]}
  cannot:
    cancel-by-close: a waiting lock returns ErrClosed
    join: *no-request-transaction
    share-waits: *own-connection
    hide-attempt: the error of a cancelled call names its attempt, which the program may resume
    bare-connection: database/sql does not tell whether one is in a transaction, so the client takes a pool
    powertools: Powertools has no Go edition
    released-fingerprint: the client has only the portable one
    fork: a Go process cannot fork
    lazy-body: a function has run when it returns an iterator
    coroutine: a goroutine has begun when it is made
    untyped-principal: a principal of another type does not compile
    model: a struct is the model

java-servlet:
  language: java
  command: "{root}/drivers/servlet/run"
  frameworks: [servlet]
  databases: {jdbc: [postgresql]}
  cannot:
    once: &filter it is only the filter of the Spring Boot starter
    lease: *filter
    once_many: *filter
    powertools: *filter
    lock: *filter
    consume: *filter
    see-hang-up: a servlet container does not report that a caller has left

proxy:
  language: proxy
  command: "{python} {root}/drivers/proxy/driver.py {tenure} proxy"
  frameworks: [proxy]
  cannot:
    once: &no-library it is no library
    lease: *no-library
    once_many: *no-library
    powertools: *no-library
    lock: *no-library
    consume: *no-library
    send-timeout: &no-flag it has no flag for the timeout of one request
    return-early: it has no flag for that
    on_error: it abandons the lease after a 5xx, so the retry is already marked as a repeat
    hooks: it runs no code of its user
    outer: what stands before it is another process
    untyped-principal: a header field is text
    keep-and-answer: an upstream says "perhaps" by its status
    gateway: a gateway's body limit does not apply to an upgraded connection
    see-throw: a 5xx may be from the server around the handler
    stored-403: the upstream authorizes behind it, so a 403 counts like a 401

run:
  language: shell
  command: "{tenure} run"
  cannot:
    lock/library: it is a command, with exit codes and signals, and without close, holders or keep
    lock/see-throw: --lock-only releases after any exit code
    send-timeout: *no-flag
    keep-connection: each call is a process, which opens its own connection
    close: the process exits when its call ends
    outlive-lease: it stops a command whose lease is lost
    keep-only-errors: --on-failure=keep also keeps the lease after a signal
    max_hold: its limit is --timeout, which stops the command
