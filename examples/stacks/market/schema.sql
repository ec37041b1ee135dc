create table if not exists products (name text primary key, stock int not null check (stock >= 0));
insert into products values ('herring', 10), ('sardine', 25) on conflict do nothing;
