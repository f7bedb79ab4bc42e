Route:
  - tenant: acme
    domain: shop.example
    origin: 10.0.0.8:80
