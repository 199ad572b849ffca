"""Lua scripts for atomic operations in Redis."""

from __future__ import annotations

MARKER_FIELD = b"p"
"""The metadata field in every piece. It stores a tail's cell count or a head's position."""

CELL_FIELD_PREFIX = b"c"
"""The prefix of the hash fields that hold cells; the entity key follows it."""

STATUS_STALE = -1
"""Status code: the view's versions changed concurrently, so the caller must reload and retry."""

STATUS_DATA_LOST = -2
"""Status code: Redis lost data because it restarted empty or reverted to an older state."""

READ_SCRIPT = """
-- KEYS: strings, then hashes. ARGV: the number of strings, then for each hash its number of fields
-- and these fields.
local strings, at, replies = tonumber(ARGV[1]), 2, {{}}
for i = 1, strings do replies[1][i] = redis.call('GET', KEYS[i]) end
for i = strings + 1, #KEYS do
    local count, values = tonumber(ARGV[at]), {}
    for j = 1, count do values[j] = redis.call('HGET', KEYS[i], ARGV[at + j]) end
    replies[#replies + 1], at = values, at + count + 1
end
return replies
"""
"""Replies like a transaction of one MGET and an HMGET for each hash."""

SET_MARKER_SCRIPT = "redis.call('PERSIST', KEYS[1]) redis.call('SET', KEYS[1], '1')"
"""Sets a marker key, even in a full Redis."""

UPDATE_VERSIONS_SCRIPT = """
-- KEYS: the view's versions, the new piece, the times of changes, then the pieces to remove.
-- ARGV: the expected and the new versions, the kind of the new piece, its mark.
if (redis.call('GET', KEYS[1]) or '') ~= ARGV[1] then return -1 end
redis.call('PERSIST', KEYS[1]) -- lets a full Redis run the rest
if ARGV[3] == 'tail' then
    if redis.call('HGET', KEYS[2], 'p') ~= ARGV[4] then return -2 end
    redis.call('PERSIST', KEYS[2])
elseif ARGV[3] == 'head' then
    redis.call('HSET', KEYS[2], 'p', ARGV[4], 'o', '0')
end
redis.call('SET', KEYS[1], ARGV[2])
local now, last = redis.call('TIME'), tonumber(redis.call('HGET', KEYS[3], KEYS[1]) or '0')
local changed_at = math.max(now[1] * 1e6 + now[2], last + 1)
redis.call('HSET', KEYS[3], KEYS[1], string.format('%.0f', changed_at))
for i = 4, #KEYS do redis.call('UNLINK', KEYS[i]) end
return 1
"""
"""Compare-and-sets a view's versions, committing the new piece and deleting obsolete ones."""

COUNT_CELLS_SCRIPT = """
-- KEYS: a piece that is being written. ARGV: its minimum number of cells.
local cells = redis.call('HLEN', KEYS[1]) - 1
if redis.call('HGET', KEYS[1], 'p') ~= '' or cells < tonumber(ARGV[1]) then return -2 end
redis.call('HSET', KEYS[1], 'p', tostring(cells))
return cells
"""
"""Counts the cells of a piece and marks it as complete."""

WRITE_PART_SCRIPT = """
-- KEYS: a piece that is being written. ARGV: fields and cells in turn.
if redis.call('HGET', KEYS[1], 'p') ~= '' then return -2 end
for i = 1, #ARGV, 1000 do
    redis.call('HSET', KEYS[1], unpack(ARGV, i, math.min(i + 999, #ARGV)))
end
return 1
"""
"""Adds cells to an unfinished piece. A late task can neither change nor recreate any other."""

# Without a position, reads fail. With an unreachable offset, later writes are ignored, so that the
# stream worker can go on to build the head of the version that repairs the view.
_MARK_LOST = """
local function mark_lost(head)
    redis.call('HSET', head, 'p', '', 'o', '9223372036854775807')
    return -2
end
"""

WRITE_HEAD_SCRIPT = f"""{_MARK_LOST}
-- KEYS: the view's versions, the head. ARGV: the expected versions, the offset, the minimum
-- offset that the head must have, the position, then fields and cells in turn.
if (redis.call('GET', KEYS[1]) or '') ~= ARGV[1] then return -1 end
local kept = tonumber(redis.call('HGET', KEYS[2], 'o') or '-1')
if kept < tonumber(ARGV[3]) then return mark_lost(KEYS[2]) end
if tonumber(ARGV[2]) < kept then return 0 end
redis.call('HSET', KEYS[2], 'o', ARGV[2], 'p', ARGV[4])
for i = 5, #ARGV, 1000 do
    redis.call('HSET', KEYS[2], unpack(ARGV, i, math.min(i + 999, #ARGV)))
end
return 1
"""
"""Writes a head's cells and position, unless the stored offset is higher."""

ATTACH_OVERLAY_SCRIPT = f"""{_MARK_LOST}
-- KEYS: the view's versions, the head, the piece to lay over it; if there is no head yet, twice
-- that piece. ARGV: as for a write to a head, then the new versions and the piece's mark.
if (redis.call('GET', KEYS[1]) or '') ~= ARGV[1] then return -1 end
if redis.call('HGET', KEYS[3], 'p') ~= ARGV[6] then return -2 end
local kept = tonumber(redis.call('HGET', KEYS[2], 'o') or '-1')
if KEYS[2] ~= KEYS[3] then
    if kept < tonumber(ARGV[3]) then return mark_lost(KEYS[2]) end
    if tonumber(ARGV[2]) < kept then return 0 end
end
redis.call('HSET', KEYS[3], 'o', ARGV[2], 'p', ARGV[4])
redis.call('PERSIST', KEYS[3])
redis.call('SET', KEYS[1], ARGV[5])
return 1
"""
"""Attaches a completed piece as a head's overlay, unless the stored offset is higher."""

MERGE_OVERLAY_SCRIPT = f"""{_MARK_LOST}
-- KEYS: the view's versions, the piece over a head, the head. ARGV: the expected versions, where
-- to go on, how many cells to copy.
if (redis.call('GET', KEYS[1]) or '') ~= ARGV[1] then return -1 end
redis.call('PERSIST', KEYS[1]) -- lets a full Redis run the rest
if redis.call('EXISTS', KEYS[2], KEYS[3]) < 2 then
    mark_lost(KEYS[2])
    mark_lost(KEYS[3])
end
local found = redis.call('HSCAN', KEYS[2], ARGV[2], 'COUNT', ARGV[3])
local cells, size = found[2], 0
for i = 2, #cells, 2 do size = size + #cells[i] end
for i = 1, #cells, 1000 do
    redis.call('HSET', KEYS[3], unpack(cells, i, math.min(i + 999, #cells)))
end
return {{found[1], size}}
"""
"""Copies a batch of an overlay into its head. Returns the next cursor and the bytes copied."""

ERASE_SCRIPT = """
-- KEYS: the view's versions, the mark of an erasure, the view's tails, its heads. ARGV: the
-- expected and the new versions, the number of tails, the mark of each, then the fields to remove.
if (redis.call('GET', KEYS[1]) or '') ~= ARGV[1] then return 0 end
redis.call('PERSIST', KEYS[1]) -- lets a full Redis run the rest
local tails = tonumber(ARGV[3])
redis.call('SET', KEYS[2], '1')
for i = 3, #KEYS do
    for j = 4 + tails, #ARGV do redis.call('HDEL', KEYS[i], ARGV[j]) end
end
for i = 1, tails do -- a lost tail must not come back as an empty one
    local tail = KEYS[2 + i]
    if redis.call('EXISTS', tail) == 1 then redis.call('HSET', tail, 'p', ARGV[3 + i]) end
end
redis.call('SET', KEYS[1], ARGV[2])
return 1
"""
"""Removes cells from all pieces of a view and updates their counts."""

DISCARD_SCRIPT = """
-- KEYS: a piece, the mark of an erasure. Only unfinished pieces have a time to live.
if redis.call('TTL', KEYS[1]) < 0 then return 0 end
redis.call('UNLINK', KEYS[1]) -- first, so that a full Redis runs the rest
redis.call('SET', KEYS[2], '1')
return 1
"""
"""Deletes an unfinished piece and flags the persistence files for a rewrite."""
