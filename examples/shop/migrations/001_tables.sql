create table products (
    id integer primary key generated always as identity,
    name text not null unique,
    description text not null,
    price numeric(8, 2) not null
);

create table orders (
    id bigint primary key generated always as identity,
    product_id integer not null references products,
    price numeric(8, 2) not null,
    placed_at timestamptz not null default now()
);
