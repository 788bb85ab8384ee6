//! HashiCorp Vault's HTTP API: the transit and KV engines, sign-in, and parts of `sys/`.
//!
//! A request authenticates only with its token. A TLS client certificate is ignored, so a web page
//! cannot make calls with one that the browser holds, although Vault's clients send no content
//! type.
//!
//! | module                        | contents                                         |
//! |-------------------------------|--------------------------------------------------|
//! | `dispatch`                    | authentication, and the choice of mount and route |
//! | `transit`, `kv`, `auth`, `sys` | the routes and their handlers                   |
//! | `tools`                       | the `sys/` paths for hashes and capabilities     |
//! | `status`                      | the `sys/` paths that need no token              |
//! | `call`                        | what a handler gets, and how it calls RPCs       |
//! | `target`, `params`            | parsers of the URL and of the parameters         |
//! | `reply`, `error`              | responses                                        |

/// Declares a [`Route`].
macro_rules! route {
    (
        $verb:ident $path:literal, $kind:ident, $run:path,
        [$($rpc:literal),* $(,)?], $params:expr $(,)?
    ) => {
        $crate::vault::call::Route {
            verb: $crate::vault::target::Verb::$verb,
            path: $path,
            rpcs: &[$($rpc),*],
            params: $params,
            kind: $crate::client::Kind::$kind,
            run: |call| Box::pin($run(call)),
        }
    };
}

mod auth;
mod call;
mod dispatch;
mod error;
mod kv;
mod params;
mod reply;
mod status;
mod sys;
mod target;
#[cfg(test)]
mod tests;
mod tools;
mod transit;

pub use self::call::{Refused, Route};
pub use self::dispatch::{SECTIONS, Section};
pub(crate) use self::dispatch::{VaultApi, is_call};
pub use self::target::Verb;

/// Runs every parser on a request, for fuzzing, and returns their error messages.
#[doc(hidden)]
#[must_use]
pub fn parse_errors(uri: &http::Uri, body: &[u8]) -> Vec<String> {
    let mut errors = Vec::from_iter(kv::document::parse_all(body).err());
    let mut objects = vec![params::parse_body(body), params::parse_form(body)];
    match target::Target::parse(&http::Method::GET, uri) {
        Ok(target) => {
            let found = SECTIONS.iter().map(|section| section.find(target.verb, &target.path));
            errors.extend(found.filter_map(Result::err));
            objects.push(Ok(target.params));
        }
        Err(error) => errors.push(error),
    }
    for object in objects {
        let Ok(object) = object.map_err(|error| errors.push(error)) else { continue };
        for value in object.into_values() {
            let object = [("field".to_owned(), value)].into_iter().collect();
            let params = params::Params(&object);
            errors.extend(params.flag("field").err());
            errors.extend(params.seconds("field").err());
            errors.extend(params.list("field").err());
            errors.extend(params.base64("field").err());
            errors.extend(transit::encoding::read(params, "field").err());
            errors.extend(transit::encoding::read_jws(params, "field", Some(66)).err());
        }
    }
    errors.into_iter().map(|error| error.message).collect()
}
