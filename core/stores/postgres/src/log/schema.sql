CREATE TABLE @.format (
    version integer NOT NULL,
    pattern text NOT NULL
);

-- It has one row, from the moment at which the log is created. `origin` tells the original tables from a copy.
CREATE TABLE @.head (
    one     boolean PRIMARY KEY DEFAULT true CHECK (one),
    cluster text NOT NULL,
    epoch   bigint NOT NULL,
    mark    bigint NOT NULL,
    origin  text
);

CREATE TABLE @.log (
    idx     bigint PRIMARY KEY,
    epoch   bigint NOT NULL,
    mark    bigint NOT NULL,
    data    bytea NOT NULL,
    row_ids bigint[] NOT NULL DEFAULT '{}',
    row_ops integer[] NOT NULL DEFAULT '{}'
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000,
    toast.autovacuum_vacuum_scale_factor = 0, toast.autovacuum_vacuum_threshold = 1000);

-- Compression would cost more time than the commit.
ALTER TABLE @.log ALTER data SET STORAGE EXTERNAL;

CREATE TABLE @.snapshots (
    idx        bigint PRIMARY KEY,
    mark       bigint NOT NULL,
    rows_bytes bigint NOT NULL,
    parts      bigint[] NOT NULL,
    manifest   bytea NOT NULL
);

CREATE TABLE @.parts (
    id   bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    data bytea NOT NULL
) WITH (toast.autovacuum_vacuum_scale_factor = 0.05);

ALTER TABLE @.parts ALTER data SET STORAGE EXTERNAL;

CREATE TABLE @.processes (
    id           bigint PRIMARY KEY,
    number       bigint NOT NULL,
    address      text NOT NULL,
    level        integer NOT NULL,
    memory_bytes bigint NOT NULL,
    free_bytes   bigint NOT NULL,
    total_bytes  bigint NOT NULL,
    applied      bigint NOT NULL,
    mark         bigint,
    seen_at      timestamptz NOT NULL
);

-- A process that is silent for a minute no longer keeps old rows.
CREATE VIEW @.recent AS SELECT id, applied FROM @.processes WHERE abs(extract(epoch FROM now() - seen_at)) < 60;

-- A row waits while it has no entry, until `due_at`. A row without `due_at` waits for an operator.
CREATE TABLE @.inbox (
    id         bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    queue      text NOT NULL,
    payload    json,
    options    json,
    bytes      bigint DEFAULT 0,
    created_at timestamptz NOT NULL DEFAULT now(),
    created_by text NOT NULL DEFAULT session_user,
    due_at     timestamptz DEFAULT '-infinity',
    reason     text,
    entry      bigint,
    CONSTRAINT set_due_at_to_now_to_retry CHECK (due_at IS NOT NULL OR reason IS NOT NULL)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);

CREATE INDEX inbox_waiting ON @.inbox (due_at, id) WHERE entry IS NULL AND due_at IS NOT NULL;

CREATE INDEX inbox_rejected ON @.inbox (id) WHERE reason IS NOT NULL;

-- The delay grows with the age of a row, so that a queue which stays full does not keep the database busy.
CREATE FUNCTION @.retry_at(created_at timestamptz, delay_ms bigint) RETURNS timestamptz LANGUAGE sql STABLE STRICT AS $$
    SELECT now() + greatest(delay_ms * interval '1 ms', least((now() - created_at) / 10, interval '5 minutes'))
$$;

CREATE VIEW @.rejected AS
    SELECT id, queue, payload, options, created_at, created_by, reason, due_at FROM @.inbox WHERE reason IS NOT NULL AND entry IS NULL;
