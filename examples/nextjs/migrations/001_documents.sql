create table documents (
    -- Also the name of the file in the uploads directory.
    id uuid primary key,
    title text not null,
    filename text not null,
    created_at timestamptz not null default now()
);
