tenure:
  idempotency:
    service: store
    receipt: true
    fallback:
      enabled: true
spring:
  datasource:
    url: jdbc:postgresql://127.0.0.1:${TENURE_TEST_POSTGRESQL_PORT}/tenure
    username: tenure
    hikari.maximum-pool-size: 5
  jpa.hibernate.ddl-auto: update
