//! The settings with which a client signs in.

use std::fmt;
use std::path::PathBuf;

use twinkeep_core::credential::BEARER_BYTES_MAX;
use twinkeep_files::input;
use twinkeep_proto::v1;
use zeroize::Zeroizing;

/// An AppRole, or a JWT file with a role, for [`Builder::login`](crate::Builder::login). Each login
/// reads the files again.
///
/// ```
/// use twinkeep_client::Login;
///
/// let approle = Login::default().role_id("billing").secret_id_file("/etc/billing/secret-id");
/// let pod = Login::default().mount("kubernetes").role("web").jwt_file("/var/run/secrets/token");
/// ```
#[derive(Default)]
#[must_use]
pub struct Login {
    role_id: Option<Value>,
    secret_id: Option<Value>,
    role: Option<Value>,
    jwt: Option<Value>,
    mount: String,
    pub(crate) instance: Option<String>,
}

enum Value {
    Text(Zeroizing<String>),
    File(PathBuf),
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("mount", &self.mount).finish_non_exhaustive()
    }
}

impl Login {
    /// Sets the role id of an AppRole.
    pub fn role_id(self, id: impl Into<String>) -> Self {
        Self { role_id: Some(Value::Text(id.into().into())), ..self }
    }

    /// Like [`Self::role_id`], but reads a file.
    pub fn role_id_file(self, path: impl Into<PathBuf>) -> Self {
        Self { role_id: Some(Value::File(path.into())), ..self }
    }

    /// Sets a secret id of the AppRole.
    pub fn secret_id(self, id: impl Into<String>) -> Self {
        Self { secret_id: Some(Value::Text(id.into().into())), ..self }
    }

    /// Like [`Self::secret_id`], but reads a file, which can be replaced while the client runs.
    pub fn secret_id_file(self, path: impl Into<PathBuf>) -> Self {
        Self { secret_id: Some(Value::File(path.into())), ..self }
    }

    /// Sets the name of a role that accepts JWTs.
    pub fn role(self, name: impl Into<String>) -> Self {
        Self { role: Some(Value::Text(name.into().into())), ..self }
    }

    /// Sets the file with the JWT for [`Self::role`].
    pub fn jwt_file(self, path: impl Into<PathBuf>) -> Self {
        Self { jwt: Some(Value::File(path.into())), ..self }
    }

    /// Sets the role's mount. Default: `approle` or `jwt`.
    pub fn mount(self, mount: impl Into<String>) -> Self {
        Self { mount: mount.into(), ..self }
    }

    /// Sets the role's instance, by name or id. Default: the
    /// [client's instance](crate::Builder::instance). Pass `""` for a cluster-wide role.
    pub fn instance(self, instance: impl Into<String>) -> Self {
        Self { instance: Some(instance.into()), ..self }
    }

    /// Checks that the settings describe exactly one kind of login.
    pub(crate) fn check(&self) -> Result<(), String> {
        match [&self.role_id, &self.secret_id, &self.role, &self.jwt].map(Option::is_some) {
            [true, true, false, false] | [false, false, true, true] => Ok(()),
            _ => Err("give a role id with a secret id, or a role with a JWT file".to_owned()),
        }
    }

    /// Reads the files. Errors omit the paths, in case a secret was given in place of one.
    pub(crate) fn request(&self) -> Result<v1::LoginRequest, String> {
        Ok(v1::LoginRequest {
            instance_id: self.instance.clone().unwrap_or_default(),
            mount: self.mount.clone(),
            role_id: read("role id", self.role_id.as_ref())?,
            secret_id: read("secret id", self.secret_id.as_ref())?,
            role: read("role", self.role.as_ref())?,
            jwt: read("JWT", self.jwt.as_ref())?,
            ..Default::default()
        })
    }
}

fn read(name: &str, value: Option<&Value>) -> Result<String, String> {
    let text = match value {
        None => return Ok(String::new()),
        Some(Value::Text(text)) => input::decode_str(text).to_owned().into(),
        Some(Value::File(path)) => {
            input::secret(path).map_err(|error| format!("cannot read the {name} file: {error}"))?
        }
    };
    let text = text.trim();
    if !(1..=BEARER_BYTES_MAX).contains(&text.len()) || text.contains(char::is_control) {
        return Err(format!("the {name} must be one line of 1 to {BEARER_BYTES_MAX} bytes"));
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_login_is_named_without_its_secret() {
        let approle = || Login::default().role_id("r");
        for (login, expected) in [
            (Login::default().role_id("hunter2"), "give a role id with"),
            (Login::default().role("r").secret_id("hunter2"), "give a role id with"),
            (approle().secret_id("hunter2").jwt_file("f"), "give a role id with"),
            (approle().secret_id("hunter2\nx"), "the secret id must be one line"),
            (approle().secret_id(" "), "the secret id must be one line"),
            (approle().secret_id_file("hunter2"), "cannot read the secret id file"),
        ] {
            let error = login.check().and_then(|()| login.request()).unwrap_err();
            assert!(error.contains(expected), "{error}");
            assert!(!format!("{error} {login:?}").contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn file_is_read_at_each_login_and_may_come_from_windows() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let login = Login::default().role("web").jwt_file(file.path());
        for jwt in ["first", "second"] {
            std::fs::write(&file, format!("\u{feff}{jwt}\r\n")).unwrap();
            assert_eq!(login.request().unwrap().jwt, jwt);
        }
    }
}
