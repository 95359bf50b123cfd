tenure:
  endpoints: localhost:7601, localhost:7602, localhost:7603
  idempotency:
    service: shop
    url-patterns: /payments/*
