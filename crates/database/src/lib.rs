//! Sets and tests the passwords of PostgreSQL and MariaDB accounts.
