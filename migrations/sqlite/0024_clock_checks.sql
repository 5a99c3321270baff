-- Maps log IDs to timestamps after a clock that ran ahead was set back. All times are microseconds since 1970.
-- From first_tick on, the time in an ID is tick_offset ahead of real time. If redates is set, earlier IDs are dated
-- corrected_at at the latest.
CREATE TABLE clock_corrections (
    first_tick bigint NOT NULL PRIMARY KEY,
    tick_offset bigint NOT NULL,
    corrected_at bigint NOT NULL,
    redates bigint NOT NULL
);

-- The last trusted time, and the last jump that an administrator confirmed. 0: none yet.
INSERT INTO counters (name, value) VALUES ('clock_checkpoint', 0), ('clock_jumped_from', 0), ('clock_jumped_to', 0);
