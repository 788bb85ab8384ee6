//! Each [`Check`] as a query whose rows describe the problems.

use std::time::Duration;

use tokio_postgres::types::ToSql;

use super::Session;
use crate::check::validity;
use crate::error::sanitize;
use crate::{Check, Error};

const SERVER: &str = "SELECT 'the server is a standby; set the connection''s address to the \
                      primary'
    WHERE pg_is_in_recovery()";
const ADMINISTRATOR: &str = "SELECT 'the administrator account needs CREATEROLE'
    FROM pg_roles WHERE rolname = session_user AND NOT (rolsuper OR rolcreaterole)";
/// The privileges are those that ALTER ROLE checks for a new password.
const ACCOUNTS: &str = "SELECT CASE
    WHEN NOT r.rolcanlogin THEN format('role %1$I cannot log in; run ALTER ROLE %1$I LOGIN', \
                        r.rolname)
    WHEN r.rolvaliduntil <= now() + make_interval(secs => $2) THEN format(
        'the password of role %I is valid only until %s, and rotation does not extend that; '
        'set a later VALID UNTIL, or infinity',
        r.rolname, to_char(r.rolvaliduntil AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS') || ' UTC')
    WHEN me.rolsuper OR me.oid = r.oid THEN NULL
    WHEN r.rolsuper OR (r.rolreplication AND version < 160000) THEN
        format('the administrator account must be a superuser to change role %I', r.rolname)
    WHEN NOT me.rolcreaterole THEN 'the administrator account needs CREATEROLE'
    WHEN version >= 160000 AND NOT pg_has_role(me.oid, r.oid, 'MEMBER WITH ADMIN OPTION') THEN \
                        format(
        'the administrator account cannot change role %1$I; run GRANT %1$I TO %2$I WITH ADMIN \
                        OPTION',
        r.rolname, me.rolname)
    END
    FROM pg_roles r, pg_roles me, CAST(current_setting('server_version_num') AS int) version
    WHERE r.rolname = ANY($1::text[]) AND me.rolname = session_user ORDER BY r.rolname";

/// The databases that the role uses or owns come first.
const DATABASES: &str = "SELECT d.datname::text FROM pg_database d, pg_roles r
    WHERE r.rolname = $1::text AND d.datallowconn AND NOT d.datistemplate
    AND d.datname <> current_database() AND has_database_privilege(r.oid, d.oid, 'CONNECT')
    ORDER BY EXISTS (SELECT FROM pg_stat_activity WHERE datid = d.oid AND usesysid = r.oid) DESC,
    d.datdba = r.oid DESC, d.datname LIMIT 8";

impl Session {
    pub(crate) async fn check(&self, check: Check<'_>) -> Result<(), Error> {
        match check {
            Check::Server => self.reject_problems(SERVER, &[]).await,
            Check::Administrator => self.reject_problems(ADMINISTRATOR, &[]).await,
            Check::Accounts { names, interval } => self.check_accounts(names, interval).await,
            Check::Expiry { interval } => {
                self.check_accounts(&[self.user.as_str()], Some(interval)).await
            }
        }
    }

    pub(crate) async fn other_databases(&self, account: &str) -> Result<Vec<String>, Error> {
        let rows = self.client.query(DATABASES, &[&account]).await?;
        Ok(rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?)
    }

    async fn check_accounts(
        &self,
        names: &[&str],
        interval: Option<Duration>,
    ) -> Result<(), Error> {
        self.reject_problems(ACCOUNTS, &[&names, &validity(interval).as_secs_f64()]).await
    }

    async fn reject_problems(
        &self,
        query: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<(), Error> {
        for row in self.client.query(query, parameters).await? {
            if let Some(problem) = row.try_get::<_, Option<&str>>(0)? {
                return Err(Error::Rejected(sanitize(problem)));
            }
        }
        Ok(())
    }
}
