//! Tests a database before a rotation is set up, so that a failure does not come an interval later.

use std::time::Duration;

use twinkeep_core::name::ConnectionName;
use twinkeep_core::secret::{AccountName, Database, Secret, SecretName};
use twinkeep_database::{Check, Error as DatabaseError, Login};
use twinkeep_pipeline::Actor;
use twinkeep_pipeline::error::reason::Coded as _;
use twinkeep_pipeline::error::{CallError, failure};

use super::Secrets;
use crate::maintenance::secrets::connections;
use crate::maintenance::{RotationTarget, SecretValues, connect_with_either};

impl Secrets {
    /// Tests the caller's logins, and then everything that a rotation checks.
    pub(super) async fn test_database(
        &self,
        target: RotationTarget<'_>,
        logins: &[Login<'_>],
        interval: Duration,
    ) -> Result<(), CallError> {
        target.check_admin_uses(&*self.ports.control.view())?;
        let database = &target.connection.database;
        let names: Vec<_> = target.accounts.iter().map(AccountName::as_str).collect();
        let accounts = Check::Accounts { names: &names, interval: Some(interval) };
        let mut checks = vec![Check::Server, Check::Expiry { interval }];
        checks.extend(database.admin.is_none().then_some(accounts));
        for login in logins {
            let tested = self.prove_password(database, *login, &checks).await;
            tested.map_err(CallError::database("the login test"))?;
        }
        match &database.admin {
            Some(admin) => Box::pin(self.test_administrator(target, admin, accounts)).await,
            None => Ok(()),
        }
    }

    /// Refuses an interval within which the current password expires. A database that cannot be
    /// asked does not block the change: the login check reports that.
    pub(super) async fn test_interval(
        &self,
        secret: &Secret,
        connection: &ConnectionName,
        interval: Duration,
    ) -> Result<(), CallError> {
        let ports = &self.ports;
        let database =
            connections::load(&*ports.control.view(), secret.instance, connection)?.database;
        let mut values = SecretValues::new(ports, &self.caches)?;
        let Ok(current) = values.credential(secret, secret.current()?).await else { return Ok(()) };
        let (is_connected, tested) = match ports.databases.connect(&database, current.login()).await
        {
            Ok(mut session) => {
                let checked = session.check(&[Check::Expiry { interval }]).await;
                session.close().await;
                (true, checked)
            }
            Err(error) => (false, Err(error)),
        };
        let tested = tested.map_err(CallError::database("the check of the interval"));
        let outcome = tested.as_ref().map_or_else(|error| failure::name(error.code()), |()| "OK");
        let details = [("secret", secret.name.as_str()), ("connection", connection.as_str())];
        Actor::cluster(values.request)
            .record_details(
                ports,
                secret.instance,
                "SecretLoginCheck",
                &values.keys,
                &details,
                outcome,
            )
            .await?;
        if is_connected { tested } else { Ok(()) }
    }

    /// Tests a login, and that it depends on the password. The wrong password comes first, so that
    /// the right one resets the database's count of failed logins.
    async fn prove_password(
        &self,
        database: &Database,
        login: Login<'_>,
        checks: &[Check<'_>],
    ) -> Result<(), DatabaseError> {
        let databases = &self.ports.databases;
        let wrong = Login { password: "twinkeep-expects-this-login-to-fail", ..login };
        match databases.test_login(database, wrong, &[]).await {
            Err(DatabaseError::WrongPassword(_)) => {
                databases.test_login(database, login, checks).await
            }
            Err(error) => Err(error),
            Ok(()) => Err(DatabaseError::Rejected(format!(
                "the database accepts any password for `{}`; require password authentication",
                login.account
            ))),
        }
    }

    /// Uses the administrator secret in the cluster's name, as a rotation does: the caller need not
    /// be allowed to read it.
    async fn test_administrator(
        &self,
        target: RotationTarget<'_>,
        admin: &SecretName,
        accounts: Check<'_>,
    ) -> Result<(), CallError> {
        let (ports, connection) = (&self.ports, target.connection);
        let mut values = SecretValues::new(ports, &self.caches)?;
        let tested = async {
            let (current, pending) = values.administrator(connection.instance, admin).await?;
            target.check_admin_account(&current.account)?;
            let session = connect_with_either(
                &*ports.databases,
                &connection.database,
                &current,
                pending.as_ref(),
            );
            let mut session =
                session.await.map_err(CallError::database("the administrator's login"))?;
            let checked = session.check(&[accounts]).await;
            session.close().await;
            checked.map_err(CallError::database("the check of the accounts"))
        };
        let tested: Result<(), CallError> = tested.await;
        let outcome = tested.as_ref().map_or_else(|error| failure::name(error.code()), |()| "OK");
        let details = [
            ("secret", target.secret.as_str()),
            ("connection", connection.name.as_str()),
            ("admin-secret", admin.as_str()),
        ];
        Actor::cluster(values.request)
            .record_details(
                ports,
                connection.instance,
                "SecretLoginCheck",
                &values.keys,
                &details,
                outcome,
            )
            .await?;
        tested
    }
}
