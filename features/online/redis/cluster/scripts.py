"""Lua scripts for a Redis Cluster. Each has a single key and is safe to repeat.

Besides its cells, a piece's shard has these fields:

- ``p``: a head's position, or a layer's cell count, which is empty until the layer is complete.
- ``o``: a head's offset.
- ``n``: the number of batches that an unfinished layer has received.
- ``e``: the revision of the last erasure.

A view's hash has the ``stamp``, ``header`` and ``entries`` of its record, and each head's offset.
Scripts are sent with every call, so their comments are in the docstrings.
"""

OFFSET_FIELD, ERASURE_FIELD = b"o", b"e"
STAMP_FIELD = b"stamp"
RECORD_FIELDS = (STAMP_FIELD, b"header", b"entries")

STORE_RECORD = b"""
local stamp = redis.call('HGET', KEYS[1], 'stamp') or ''
local is_older = (tonumber(stamp:match('%d+') or '0')) < tonumber(ARGV[2]:match('%d+'))
if is_older and (ARGV[1] == '*' or ARGV[1] == stamp) then
    redis.call('PERSIST', KEYS[1])
    redis.call('HSET', KEYS[1], 'stamp', ARGV[2], 'header', ARGV[3], 'entries', ARGV[4])
    for _, field in ipairs(redis.call('HKEYS', KEYS[1])) do
        if field:sub(1, 5) == 'head:' and not ARGV[4]:find(field, 1, true) then
            redis.call('HDEL', KEYS[1], field)
        end
    end
end
return (redis.call('HGET', KEYS[1], 'header') or ''):find(ARGV[2], 1, true) and 1 or 0
"""
"""Replaces an older record. Returns whether the shard now has this record or a descendant of it.

Arguments: the expected stamp (``*`` for any), then the record's fields. The PERSIST changes
nothing, but lets a full Redis run the rest.
"""

CREATE_PIECE = b"""
if redis.call('EXISTS', KEYS[1]) == 1 then return end
redis.call('HSET', KEYS[1], 'p', ARGV[2], ARGV[3], '0')
redis.call('EXPIRE', KEYS[1], ARGV[1])
"""
"""Arguments: the time to live, the marker, and the field that starts at 0."""

APPEND_CELLS = b"""
local state, batch = redis.call('HMGET', KEYS[1], 'p', 'n'), tonumber(ARGV[1])
if state[1] ~= '' or tonumber(state[2]) < batch - 1 then return -2 end
if batch > 0 and tonumber(state[2]) >= batch then return 1 end
redis.call('HSET', KEYS[1], 'n', ARGV[1])
for i = 2, #ARGV, 1000 do
    redis.call('HSET', KEYS[1], unpack(ARGV, i, math.min(i + 999, #ARGV)))
end
return 1
"""
"""Adds cells to an unfinished layer. Arguments: the batch number or 0, then fields and cells."""

FINISH_LAYER = b"""
local state = redis.call('HMGET', KEYS[1], 'p', 'n')
if state[1] and state[1] ~= '' then return tonumber(state[1]) end
if state[2] ~= ARGV[1] then return -2 end
local count = redis.call('HLEN', KEYS[1]) - 2
redis.call('HSET', KEYS[1], 'p', count, 'e', '0')
redis.call('HDEL', KEYS[1], 'n')
return count
"""
"""Completes a layer and returns its cell count. Argument: the number of batches."""

RETAIN_LAYER = b"""
local state = redis.call('HMGET', KEYS[1], 'p', 'e')
if state[1] ~= tostring(redis.call('HLEN', KEYS[1]) - 2) then return -2 end
if tonumber(state[2] or '-1') < tonumber(ARGV[1]) then return -2 end
return redis.call('PERSIST', KEYS[1])
"""
"""Verifies a layer and removes its time to live. Argument: the revision of its last erasure."""

WRITE_HEAD = b"""
local offset = tonumber(redis.call('HGET', KEYS[1], 'o') or '-1')
if offset < tonumber(ARGV[1]) then return -2 end
if offset > tonumber(ARGV[2]) then return 0 end
redis.call('HSET', KEYS[1], 'o', ARGV[2], 'p', ARGV[3])
redis.call('PERSIST', KEYS[1])
for i = 4, #ARGV, 1000 do
    redis.call('HSET', KEYS[1], unpack(ARGV, i, math.min(i + 999, #ARGV)))
end
return 1
"""
"""Arguments: the offset that the head must have, the new offset and position, fields and cells."""

RECORD_OFFSET = b"""
local state = redis.call('HMGET', KEYS[1], 'entries', ARGV[1])
if (state[1] or ''):find(ARGV[1], 1, true) and tonumber(state[2] or '0') < tonumber(ARGV[2]) then
    redis.call('HSET', KEYS[1], ARGV[1], ARGV[2])
end
"""
"""Records that all shards of a head have reached an offset. Arguments: its name, the offset."""

COUNT_FIELDS = b"""
local count = 0
for i = 1, #ARGV do count = count + redis.call('HEXISTS', KEYS[1], ARGV[i]) end
return count
"""
"""Counts how many of the given fields exist."""

ERASE_CELLS = b"""
local state, count = redis.call('HMGET', KEYS[1], 'p', 'e', 'o'), 0
redis.call('HDEL', KEYS[1], '')
for i = 3, #ARGV do count = count + redis.call('HDEL', KEYS[1], ARGV[i]) end
if not state[1] or state[1] == '' then return 0 end
local revision = tonumber(state[2] or '0')
if revision >= tonumber(ARGV[1]) and revision < tonumber(ARGV[2]) then
    redis.call('HSET', KEYS[1], 'e', ARGV[2])
end
return state[3] and 0 or redis.call('HINCRBY', KEYS[1], 'p', 0 - count)
"""
"""Deletes cells, and returns how many a layer has left. A shard that lost an erasure stays damaged.

Arguments: the revisions of the previous erasure and of this one, then the fields. The first HDEL
changes nothing, but lets a full Redis run the rest.
"""
