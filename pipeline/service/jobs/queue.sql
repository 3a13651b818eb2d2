CREATE TABLE IF NOT EXISTS jobs (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    kind TEXT NOT NULL,
    arguments TEXT NOT NULL,
    command TEXT NOT NULL,
    locks TEXT NOT NULL,
    digest TEXT NOT NULL,
    state TEXT NOT NULL,
    code INTEGER,
    tries INTEGER NOT NULL DEFAULT 0,
    cancelled INTEGER NOT NULL DEFAULT 0,
    created REAL NOT NULL,
    started REAL,
    ended REAL,
    progress TEXT,
    message TEXT,
    summary TEXT
);
CREATE INDEX IF NOT EXISTS by_state ON jobs (state, id);
CREATE UNIQUE INDEX IF NOT EXISTS one_open ON jobs (digest)
    WHERE state IN ('queued', 'waiting', 'running');
CREATE TABLE IF NOT EXISTS followers (
    job INTEGER PRIMARY KEY,
    predecessor INTEGER NOT NULL
);
CREATE INDEX IF NOT EXISTS by_predecessor ON followers (predecessor);
-- what is deleted once a job has taken a video out of its store, as JSON
CREATE TABLE IF NOT EXISTS removals (job INTEGER PRIMARY KEY, removal TEXT NOT NULL);
-- who has submitted a job, and whether its dataset was meant to be a new one
CREATE TABLE IF NOT EXISTS senders (
    job INTEGER PRIMARY KEY,
    sender TEXT NOT NULL,
    sender_id TEXT NOT NULL,
    is_new INTEGER NOT NULL
);
-- who has sent a dataset, a store or a folder of copies, by the name of its file or folder
CREATE TABLE IF NOT EXISTS owners (
    name TEXT PRIMARY KEY,
    sender TEXT NOT NULL,
    sender_id TEXT NOT NULL
);
-- the first warnings of a job that has ended, as JSON
CREATE TABLE IF NOT EXISTS warned (job INTEGER PRIMARY KEY, warnings TEXT NOT NULL);
