-- control/levels.db as the ledger of afa5ef26 wrote it.
BEGIN TRANSACTION;
CREATE TABLE replicas (
    replica TEXT, model TEXT, answered INTEGER, failed INTEGER, late INTEGER,
    PRIMARY KEY (replica, model)) WITHOUT ROWID;
INSERT INTO "replicas" VALUES('a','fraud',1000,12,5);
CREATE TABLE spans (
    at INTEGER, model TEXT, answered INTEGER, failed INTEGER, late INTEGER,
    PRIMARY KEY (model, at)) WITHOUT ROWID;
INSERT INTO "spans" VALUES(8467200000000,'fraud',900,10,5);
INSERT INTO "spans" VALUES(8640000000000,'fraud',100,2,0);
CREATE TABLE summed (length INTEGER PRIMARY KEY, at INTEGER);
INSERT INTO "summed" VALUES(3600000000,8640000000000);
INSERT INTO "summed" VALUES(2592000000000,8640000000000);
CREATE TABLE sums (
    length INTEGER, model TEXT, answered INTEGER, failed INTEGER, late INTEGER,
    PRIMARY KEY (length, model)) WITHOUT ROWID;
INSERT INTO "sums" VALUES(3600000000,'fraud',100,2,0);
INSERT INTO "sums" VALUES(2592000000000,'fraud',1000,12,5);
CREATE INDEX spans_by_time ON spans (at);
COMMIT;
