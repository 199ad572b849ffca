SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
CREATE SCHEMA catalog;
CREATE SCHEMA registry;
CREATE FUNCTION catalog.instr(value text, part text) RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT strpos(substr(value, 2), part) $$;
CREATE FUNCTION catalog.json_add(pairs text[], name text, value text) RETURNS text[]
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT pairs || ARRAY[name, value] $$;
CREATE FUNCTION catalog.json_end(pairs text[]) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT json_object(pairs)::text $$;
CREATE FUNCTION catalog.json_extract(data text, path text) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT data::json #>> string_to_array(substr(path, 3), '.') $$;
CREATE FUNCTION catalog.keep_number() RETURNS trigger
    LANGUAGE plpgsql
    AS $_$
DECLARE number bigint;
BEGIN
    EXECUTE format('SELECT ($1).%I', TG_ARGV[0]) INTO number USING NEW;
    INSERT INTO sqlite_sequence AS s VALUES (TG_TABLE_NAME, number)
        ON CONFLICT (name) DO UPDATE SET seq = greatest(s.seq, excluded.seq);
    RETURN NULL;
END $_$;
CREATE FUNCTION catalog.likely(value double precision) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN value = 'NaN' THEN NULL
    WHEN value >= 0 THEN '1' || encode(float8send(value + 0), 'hex')
    ELSE '0' || translate(encode(float8send(value), 'hex'), '0123456789abcdef', 'fedcba9876543210')
    END $$;
CREATE FUNCTION catalog.likely(value text) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT '2' || left(value, 500) $$;
CREATE FUNCTION catalog.next_number(counted text) RETURNS bigint
    LANGUAGE sql
    AS $$ SELECT coalesce(max(seq), 0) + 1 FROM sqlite_sequence WHERE name = counted $$;
CREATE FUNCTION catalog.refuse() RETURNS trigger
    LANGUAGE plpgsql
    AS $$ BEGIN RAISE EXCEPTION '%', TG_ARGV[0]; END $$;
CREATE FUNCTION catalog.typeof(value text) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT CASE WHEN value >= '2' THEN 'text' ELSE 'real' END $$;
CREATE FUNCTION registry.instr(value text, part text) RETURNS integer
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT strpos(substr(value, 2), part) $$;
CREATE FUNCTION registry.json_add(pairs text[], name text, value text) RETURNS text[]
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT pairs || ARRAY[name, value] $$;
CREATE FUNCTION registry.json_end(pairs text[]) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT json_object(pairs)::text $$;
CREATE FUNCTION registry.json_extract(data text, path text) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT data::json #>> string_to_array(substr(path, 3), '.') $$;
CREATE FUNCTION registry.keep_number() RETURNS trigger
    LANGUAGE plpgsql
    AS $_$
DECLARE number bigint;
BEGIN
    EXECUTE format('SELECT ($1).%I', TG_ARGV[0]) INTO number USING NEW;
    INSERT INTO sqlite_sequence AS s VALUES (TG_TABLE_NAME, number)
        ON CONFLICT (name) DO UPDATE SET seq = greatest(s.seq, excluded.seq);
    RETURN NULL;
END $_$;
CREATE FUNCTION registry.likely(value double precision) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN value = 'NaN' THEN NULL
    WHEN value >= 0 THEN '1' || encode(float8send(value + 0), 'hex')
    ELSE '0' || translate(encode(float8send(value), 'hex'), '0123456789abcdef', 'fedcba9876543210')
    END $$;
CREATE FUNCTION registry.likely(value text) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT '2' || left(value, 500) $$;
CREATE FUNCTION registry.next_number(counted text) RETURNS bigint
    LANGUAGE sql
    AS $$ SELECT coalesce(max(seq), 0) + 1 FROM sqlite_sequence WHERE name = counted $$;
CREATE FUNCTION registry.refuse() RETURNS trigger
    LANGUAGE plpgsql
    AS $$ BEGIN RAISE EXCEPTION '%', TG_ARGV[0]; END $$;
CREATE FUNCTION registry.typeof(value text) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$ SELECT CASE WHEN value >= '2' THEN 'text' ELSE 'real' END $$;
CREATE AGGREGATE catalog.json_group_object(text, text) (
    SFUNC = catalog.json_add,
    STYPE = text[],
    INITCOND = '{}',
    FINALFUNC = catalog.json_end
);
CREATE AGGREGATE registry.json_group_object(text, text) (
    SFUNC = registry.json_add,
    STYPE = text[],
    INITCOND = '{}',
    FINALFUNC = registry.json_end
);
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE catalog.about (
    format bigint,
    term bigint,
    writer text
);
CREATE TABLE catalog.events (
    "position" bigint DEFAULT catalog.next_number('events'::text) NOT NULL,
    at bigint,
    kind text COLLATE pg_catalog."C",
    name text COLLATE pg_catalog."C",
    action text COLLATE pg_catalog."C",
    actor text COLLATE pg_catalog."C",
    generation bigint,
    data bytea,
    previous text COLLATE pg_catalog."C",
    hash text COLLATE pg_catalog."C"
);
CREATE TABLE catalog.resources (
    kind text NOT NULL COLLATE pg_catalog."C",
    name text NOT NULL COLLATE pg_catalog."C",
    generation bigint,
    version bigint,
    created bigint,
    updated bigint,
    resource bytea,
    status bytea
);
CREATE TABLE catalog.sqlite_sequence (
    name text NOT NULL,
    seq bigint NOT NULL
);
CREATE TABLE registry.about (
    format bigint,
    term bigint,
    writer text
);
CREATE TABLE registry.alias_moves (
    "position" bigint NOT NULL,
    family text NOT NULL COLLATE pg_catalog."C",
    alias text NOT NULL COLLATE pg_catalog."C",
    target bigint,
    previous bigint,
    at bigint NOT NULL,
    actor text NOT NULL COLLATE pg_catalog."C",
    reason text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE registry.aliases (
    family text NOT NULL COLLATE pg_catalog."C",
    alias text NOT NULL COLLATE pg_catalog."C",
    version bigint NOT NULL
);
CREATE TABLE registry.audit (
    "position" bigint NOT NULL,
    at bigint NOT NULL,
    actor text NOT NULL COLLATE pg_catalog."C",
    action text NOT NULL COLLATE pg_catalog."C",
    subject text NOT NULL COLLATE pg_catalog."C",
    data bytea NOT NULL,
    previous text NOT NULL COLLATE pg_catalog."C",
    hash text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE registry.entries (
    id bigint NOT NULL,
    family text NOT NULL COLLATE pg_catalog."C",
    version bigint NOT NULL
);
CREATE TABLE registry.facts (
    name text NOT NULL COLLATE pg_catalog."C",
    value text NOT NULL COLLATE pg_catalog."C",
    id bigint NOT NULL
);
CREATE TABLE registry.labels (
    family text NOT NULL COLLATE pg_catalog."C",
    version bigint NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    value text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE registry.pruned (
    family text NOT NULL COLLATE pg_catalog."C",
    version bigint NOT NULL,
    at bigint NOT NULL
);
CREATE TABLE registry.sqlite_sequence (
    name text NOT NULL,
    seq bigint NOT NULL
);
CREATE TABLE registry.versions (
    family text NOT NULL COLLATE pg_catalog."C",
    version bigint NOT NULL,
    digest text NOT NULL COLLATE pg_catalog."C",
    run text NOT NULL COLLATE pg_catalog."C",
    created_at bigint NOT NULL,
    content bytea NOT NULL
);
INSERT INTO catalog.about VALUES (2, 1, '');
INSERT INTO catalog.events VALUES (1, 1000, 'Project', 'shop', 'create', 'ann', 1, '\x7b2266696e6765727072696e74223a22356531633761653866353839222c2270726f6a656374223a22222c22636f6e74656e74223a2238336639346666336338663663633630306135393064656432313061323761303734336662633339623134656165393862643163353864306561316463643163227d', '0000000000000000000000000000000000000000000000000000000000000000', '6942860d5854a2704037c67300f2eebbb1daf589de03a2c67743f2f212fe2f79');
INSERT INTO catalog.events VALUES (2, 1000, 'Project', 'old', 'create', 'ann', 1, '\x7b2266696e6765727072696e74223a22356531633761653866353839222c2270726f6a656374223a22222c22636f6e74656e74223a2230663432353762373937303338353966363631306130613063333962326638333965393364343763303733643638666366636136373130383836386231346435227d', '6942860d5854a2704037c67300f2eebbb1daf589de03a2c67743f2f212fe2f79', 'cd9c9c1f77678025cdfcf7eb9d13ff39a2d41792e75c20a9831c81c340b53701');
INSERT INTO catalog.events VALUES (3, 1000, 'Project', 'old', 'delete', 'bob', 1, '\x7b2266696e6765727072696e74223a22356531633761653866353839222c2270726f6a656374223a22222c22776173223a7b226b696e64223a2250726f6a656374222c226e616d65223a226f6c64222c2273706563223a7b226f776e6572223a22222c2274696572223a332c22736c6f223a7b22617661696c6162696c697479223a302e3939392c227039395f6d73223a35302e302c2266726573686e657373223a3330303030303030307d2c22726574656e74696f6e223a33313533363030303030303030302c226b6565705f70726564696374696f6e73223a6e756c6c2c226d656d62657273223a7b7d7d2c226f776e6572223a22222c226465736372697074696f6e223a22222c226c6162656c73223a7b7d2c2270726f6a656374223a22222c226f726967696e223a22227d7d', 'cd9c9c1f77678025cdfcf7eb9d13ff39a2d41792e75c20a9831c81c340b53701', '925f14d296c9ed0507513b1a804306136af92c08aac445596d25638e8958bf3a');
INSERT INTO catalog.events VALUES (4, 1000, 'Project', 'shop', 'phase', 'control', 1, '\x7b2266726f6d223a22222c22746f223a22537465616479227d', '925f14d296c9ed0507513b1a804306136af92c08aac445596d25638e8958bf3a', 'f8fb4f9fbb6f415ee11e2e282e5334820fd7b125c37f183a189423010e239f5f');
INSERT INTO catalog.resources VALUES ('Project', 'shop', 1, 1, 1000, 1000, '\x7b226b696e64223a2250726f6a656374222c226e616d65223a2273686f70222c2273706563223a7b226f776e6572223a22222c2274696572223a332c22736c6f223a7b22617661696c6162696c697479223a302e3939392c227039395f6d73223a35302e302c2266726573686e657373223a3330303030303030307d2c22726574656e74696f6e223a33313533363030303030303030302c226b6565705f70726564696374696f6e73223a6e756c6c2c226d656d62657273223a7b7d7d2c226f776e6572223a22222c226465736372697074696f6e223a22222c226c6162656c73223a7b7d2c2270726f6a656374223a22222c226f726967696e223a22227d', '\x7b226f627365727665645f67656e65726174696f6e223a312c227068617365223a22537465616479222c22636f6e646974696f6e73223a5b5d2c2264657461696c223a7b7d7d');
INSERT INTO catalog.sqlite_sequence VALUES ('events', 4);
INSERT INTO registry.about VALUES (2, 1, '');
INSERT INTO registry.alias_moves VALUES (1, 'shop.returns', 'champion', 2, NULL, 1000, '', '');
INSERT INTO registry.aliases VALUES ('shop.returns', 'champion', 2);
INSERT INTO registry.audit VALUES (1, 1000, '', 'create', 'shop.returns:1', '\x7b22636f6e74656e74223a2237343738636234356535313036646566376164653535313761616535376562396539343237306334653537373461336263353931633035373334663537393533222c22646967657374223a2231313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131222c2272756e223a22227d', '0000000000000000000000000000000000000000000000000000000000000000', '71c70084bf6e7c540cc0231b688d41949bca93e697049decf34355d02b82f150');
INSERT INTO registry.audit VALUES (2, 1000, '', 'create', 'shop.returns:2', '\x7b22636f6e74656e74223a2232336265623430616532333931643837313130333630663339643134633135383439313133313637633236646362333261303564393764356132343432616237222c22646967657374223a2232323232323232323232323232323232323232323232323232323232323232323232323232323232323232323232323232323232323232323232323232323232222c2272756e223a22227d', '71c70084bf6e7c540cc0231b688d41949bca93e697049decf34355d02b82f150', 'a9488767e46f16056cf212fdb7760d2f108be3cb44b1e9e64a7e70961cbf9aff');
INSERT INTO registry.audit VALUES (3, 1000, '', 'move_alias', 'shop.returns', '\x7b22616c696173223a226368616d70696f6e222c2266726f6d223a6e756c6c2c22726561736f6e223a22222c22746f223a327d', 'a9488767e46f16056cf212fdb7760d2f108be3cb44b1e9e64a7e70961cbf9aff', 'cd4e607947519ed83ed4d7c492b28b800c527c7a47972afa697e31daf48c7908');
INSERT INTO registry.audit VALUES (4, 1000, '', 'label', 'shop.returns:2', '\x7b226c6162656c73223a7b227465616d223a225ac3bc72696368227d7d', 'cd4e607947519ed83ed4d7c492b28b800c527c7a47972afa697e31daf48c7908', 'c5b674e8f5fcea20ebdb646e495dc18efdc8a519cc5c8d24a56924e6713e24b1');
INSERT INTO registry.audit VALUES (5, 1000, '', 'prune', 'shop.returns:1', '\x7b22646967657374223a2231313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131227d', 'c5b674e8f5fcea20ebdb646e495dc18efdc8a519cc5c8d24a56924e6713e24b1', '5a1d0ca466b2a4e0dab0e0a380e8f2afc0d2f9b7477ea993f30ef9f881816631');
INSERT INTO registry.entries VALUES (1, 'shop.returns', 1);
INSERT INTO registry.entries VALUES (2, 'shop.returns', 2);
INSERT INTO registry.facts VALUES ('digest', '14d159b91b2e388da', 2);
INSERT INTO registry.facts VALUES ('version', '14000000000000000', 2);
INSERT INTO registry.facts VALUES ('auc', '13fe999999999999a', 2);
INSERT INTO registry.facts VALUES ('created', '1408f400000000000', 2);
INSERT INTO registry.facts VALUES ('family', '2shop.returns', 2);
INSERT INTO registry.facts VALUES ('alias', '2champion', 2);
INSERT INTO registry.facts VALUES ('pruned', '2false', 2);
INSERT INTO registry.facts VALUES ('team', '2zürich', 2);
INSERT INTO registry.facts VALUES ('dirty', '2false', 2);
INSERT INTO registry.facts VALUES ('service', '2returns', 2);
INSERT INTO registry.facts VALUES ('created', '1408f400000000000', 1);
INSERT INTO registry.facts VALUES ('family', '2shop.returns', 1);
INSERT INTO registry.facts VALUES ('digest', '14d059b91b2e388da', 1);
INSERT INTO registry.facts VALUES ('version', '13ff0000000000000', 1);
INSERT INTO registry.facts VALUES ('auc', '13fe3333333333333', 1);
INSERT INTO registry.facts VALUES ('dirty', '2false', 1);
INSERT INTO registry.facts VALUES ('pruned', '2true', 1);
INSERT INTO registry.facts VALUES ('service', '2returns', 1);
INSERT INTO registry.labels VALUES ('shop.returns', 2, 'team', 'Zürich');
INSERT INTO registry.pruned VALUES ('shop.returns', 1, 1000);
INSERT INTO registry.versions VALUES ('shop.returns', 1, '1111111111111111111111111111111111111111111111111111111111111111', '', 1000, '\x7b22637265617465645f6174223a313030302c226465736372697074696f6e223a22222c22646967657374223a2231313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131313131222c226576616c756174696f6e223a22222c22657870697265735f6174223a6e756c6c2c2266616d696c79223a2273686f702e72657475726e73222c226672616d65776f726b223a22222c22696e70757473223a7b7d2c226c6162656c73223a7b7d2c226c696e65616765223a7b22636f64655f646967657374223a22222c22636f6d6d6974223a22222c226469727479223a66616c73652c22656e7669726f6e6d656e74223a7b7d2c226665617475726573223a7b7d2c226f726967696e223a7b7d2c22706172616d6574657273223a7b7d2c22706172656e7473223a5b5d2c2272756e5f6964223a22222c22736e617073686f7473223a7b7d2c22747261696e696e675f736574223a22227d2c226d657472696373223a5b7b226e616d65223a22617563222c227365676d656e74223a22222c2273706c6974223a2274657374222c2276616c7565223a302e367d5d2c226f776e6572223a22222c227072696d6172795f6d6574726963223a22222c2270726f66696c65223a7b7d2c227072756e65645f6174223a6e756c6c2c2272756e74696d65223a22222c2273657276696365223a2272657475726e73222c2276657273696f6e223a317d');
INSERT INTO registry.versions VALUES ('shop.returns', 2, '2222222222222222222222222222222222222222222222222222222222222222', '', 1000, '\x7b22637265617465645f6174223a313030302c226465736372697074696f6e223a22222c22646967657374223a2232323232323232323232323232323232323232323232323232323232323232323232323232323232323232323232323232323232323232323232323232323232222c226576616c756174696f6e223a22222c22657870697265735f6174223a6e756c6c2c2266616d696c79223a2273686f702e72657475726e73222c226672616d65776f726b223a22222c22696e70757473223a7b7d2c226c6162656c73223a7b7d2c226c696e65616765223a7b22636f64655f646967657374223a22222c22636f6d6d6974223a22222c226469727479223a66616c73652c22656e7669726f6e6d656e74223a7b7d2c226665617475726573223a7b7d2c226f726967696e223a7b7d2c22706172616d6574657273223a7b7d2c22706172656e7473223a5b5d2c2272756e5f6964223a22222c22736e617073686f7473223a7b7d2c22747261696e696e675f736574223a22227d2c226d657472696373223a5b7b226e616d65223a22617563222c227365676d656e74223a22222c2273706c6974223a2274657374222c2276616c7565223a302e387d5d2c226f776e6572223a22222c227072696d6172795f6d6574726963223a22222c2270726f66696c65223a7b7d2c227072756e65645f6174223a6e756c6c2c2272756e74696d65223a22222c2273657276696365223a2272657475726e73222c2276657273696f6e223a327d');
ALTER TABLE ONLY catalog.events
    ADD CONSTRAINT events_pkey PRIMARY KEY ("position");
ALTER TABLE ONLY catalog.resources
    ADD CONSTRAINT resources_pkey PRIMARY KEY (kind, name);
ALTER TABLE ONLY catalog.sqlite_sequence
    ADD CONSTRAINT sqlite_sequence_pkey PRIMARY KEY (name);
ALTER TABLE ONLY registry.alias_moves
    ADD CONSTRAINT alias_moves_pkey PRIMARY KEY ("position");
ALTER TABLE ONLY registry.aliases
    ADD CONSTRAINT aliases_pkey PRIMARY KEY (family, alias);
ALTER TABLE ONLY registry.audit
    ADD CONSTRAINT audit_pkey PRIMARY KEY ("position");
ALTER TABLE ONLY registry.entries
    ADD CONSTRAINT entries_family_version_key UNIQUE (family, version);
ALTER TABLE ONLY registry.entries
    ADD CONSTRAINT entries_pkey PRIMARY KEY (id);
ALTER TABLE ONLY registry.facts
    ADD CONSTRAINT facts_pkey PRIMARY KEY (name, value, id);
ALTER TABLE ONLY registry.labels
    ADD CONSTRAINT labels_pkey PRIMARY KEY (family, version, name);
ALTER TABLE ONLY registry.pruned
    ADD CONSTRAINT pruned_pkey PRIMARY KEY (family, version);
ALTER TABLE ONLY registry.sqlite_sequence
    ADD CONSTRAINT sqlite_sequence_pkey PRIMARY KEY (name);
ALTER TABLE ONLY registry.versions
    ADD CONSTRAINT versions_pkey PRIMARY KEY (family, version);
CREATE INDEX by_age ON catalog.resources USING btree (kind, created);
CREATE INDEX events_of ON catalog.events USING btree (kind, name, "position");
CREATE INDEX alias_moves_by_family ON registry.alias_moves USING btree (family, alias, at);
CREATE INDEX facts_by_version ON registry.facts USING btree (id, name, value);
CREATE UNIQUE INDEX versions_by_run ON registry.versions USING btree (family, run) WHERE (run <> ''::text);
CREATE TRIGGER events_numbered AFTER INSERT ON catalog.events FOR EACH ROW EXECUTE FUNCTION catalog.keep_number('position');
CREATE TRIGGER alias_moves_no_delete BEFORE DELETE ON registry.alias_moves FOR EACH ROW EXECUTE FUNCTION registry.refuse('alias_moves is append-only');
CREATE TRIGGER alias_moves_no_update BEFORE UPDATE ON registry.alias_moves FOR EACH ROW EXECUTE FUNCTION registry.refuse('alias_moves is append-only');
CREATE TRIGGER audit_no_delete BEFORE DELETE ON registry.audit FOR EACH ROW EXECUTE FUNCTION registry.refuse('audit is append-only');
CREATE TRIGGER audit_no_update BEFORE UPDATE ON registry.audit FOR EACH ROW EXECUTE FUNCTION registry.refuse('audit is append-only');
CREATE TRIGGER versions_no_delete BEFORE DELETE ON registry.versions FOR EACH ROW EXECUTE FUNCTION registry.refuse('versions is append-only');
CREATE TRIGGER versions_no_update BEFORE UPDATE ON registry.versions FOR EACH ROW EXECUTE FUNCTION registry.refuse('versions is append-only');
