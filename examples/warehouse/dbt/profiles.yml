warehouse:
  target: local
  outputs:
    local:
      type: duckdb
      path: data/warehouse.duckdb
      config_options:
        autoinstall_known_extensions: false
      settings:
        TimeZone: UTC
