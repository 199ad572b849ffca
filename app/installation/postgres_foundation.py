"""Helper tables and functions that are created in every store's PostgreSQL schema.

Some have the names of SQLite built-ins, so that one query works in both databases. All are part of
the stored format, including ``json_extract``, which only older releases call.
"""

from __future__ import annotations

BASE_SCHEMA_SQL = """
CREATE TABLE about (format BIGINT, term BIGINT, writer TEXT);
INSERT INTO about VALUES (0, 0, '');

-- AUTOINCREMENT: no number is used twice, and sqlite_sequence has the last.
CREATE TABLE sqlite_sequence (name TEXT PRIMARY KEY, seq BIGINT NOT NULL);
CREATE FUNCTION next_number(counted text) RETURNS bigint LANGUAGE sql AS
    $$ SELECT coalesce(max(seq), 0) + 1 FROM sqlite_sequence WHERE name = counted $$;
CREATE FUNCTION keep_number() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE number bigint;
BEGIN
    EXECUTE format('SELECT ($1).%I', TG_ARGV[0]) INTO number USING NEW;
    INSERT INTO sqlite_sequence AS s VALUES (TG_TABLE_NAME, number)
        ON CONFLICT (name) DO UPDATE SET seq = greatest(s.seq, excluded.seq);
    RETURN NULL;
END $$;
CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS
    $$ BEGIN RAISE EXCEPTION '%', TG_ARGV[0]; END $$;

CREATE FUNCTION json_extract(data text, path text) RETURNS text LANGUAGE sql IMMUTABLE AS
    $$ SELECT data::json #>> string_to_array(substr(path, 3), '.') $$;
CREATE FUNCTION json_add(pairs text[], name text, value text) RETURNS text[]
    LANGUAGE sql IMMUTABLE AS $$ SELECT pairs || ARRAY[name, value] $$;
CREATE FUNCTION json_end(pairs text[]) RETURNS text
    LANGUAGE sql IMMUTABLE AS $$ SELECT json_object(pairs)::text $$;
CREATE AGGREGATE json_group_object(text, text) (
    sfunc = json_add, stype = text[], initcond = '{}', finalfunc = json_end);

-- Numbers and texts as one type: 0 and a negative number, 1 and another one, or 2 and a text. The
-- digits are those of a double, whose order is that of their bits. Indexes take no longer texts.
CREATE FUNCTION likely(value float8) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN value = 'NaN' THEN NULL
    WHEN value >= 0 THEN '1' || encode(float8send(value + 0), 'hex')
    ELSE '0' || translate(encode(float8send(value), 'hex'), '0123456789abcdef', 'fedcba9876543210')
    END $$;
CREATE FUNCTION likely(value text) RETURNS text LANGUAGE sql IMMUTABLE AS
    $$ SELECT '2' || left(value, 500) $$;
CREATE FUNCTION typeof(value text) RETURNS text LANGUAGE sql IMMUTABLE AS
    $$ SELECT CASE WHEN value >= '2' THEN 'text' ELSE 'real' END $$;
CREATE FUNCTION instr(value text, part text) RETURNS integer LANGUAGE sql IMMUTABLE AS
    $$ SELECT strpos(substr(value, 2), part) $$;
"""
"""SQL for the support objects in every schema.

``about`` has one row: the format version, the latest writer, and a term that increases with each
new writer.
"""
