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
