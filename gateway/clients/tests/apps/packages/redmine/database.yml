production:
  adapter: sqlite3
  database: <%= Redmine.root.join('db.sqlite') %>
  # WEBrick has a thread for each connection.
  pool: 100
