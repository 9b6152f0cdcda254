"""Connect with PostgreSQL, MySQL and MariaDB, also beside Apache's worker."""
