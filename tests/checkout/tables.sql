-- The tables of the example checkouts, besides that of receipts.
CREATE TABLE cart_items (id serial PRIMARY KEY, account text, cart text, cents integer);
CREATE TABLE orders (id serial PRIMARY KEY, cart text, cents integer, charge text);
