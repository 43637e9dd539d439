"""The Nexmark benchmark: 24 SQL queries on the events of an online auction."""
