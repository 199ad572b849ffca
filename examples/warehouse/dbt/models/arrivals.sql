{{ config(materialized='incremental') }}

-- The variable "until" stands in for the current time, since the data is from 2013.
select tailnum, arr_delay > 15 as is_late, landed_at, reported_at
from read_parquet('data/landings.parquet')
where reported_at < '{{ var("until") }}'
{% if is_incremental() %}
  and reported_at > (select max(reported_at) from {{ this }})
{% endif %}
