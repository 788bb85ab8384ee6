//! The HTTPS front ends: every unary RPC as proto3 JSON, Alibaba Cloud's APIs and the XKS Proxy
//! API. The same listener serves an OpenAPI document and health checks for load balancers.
//!
//! A front end only authenticates and translates. [`twinkeep_api::Operations`] makes all decisions.
//! Modules import only from those below them:
//!
//! | module                | contents                                                          |
//! |-----------------------|-------------------------------------------------------------------|
//! | `server`              | HTTP/1.1 and HTTP/2 on TLS connections                            |
//! | `routes`              | the router                                                        |
//! | `json_api`, `error`   | the JSON API                                                      |
//! | [`alibaba`], `xks`    | other products' APIs                                              |
//! | [`aws`]               | the AWS KMS API                                                   |
//! | [`vault`]             | Vault's transit and KV APIs                                       |
//! | [`openapi`]           | the OpenAPI document of the JSON API                              |
//! | `client`              | `LocalClient`, through which every front end makes its calls      |
//! | [`sigv4`]             | AWS Signature Version 4                                           |
//! | `drain`               | delays a response until the rest of its request has arrived       |
//! | `audit`               | the audit record of a request that makes no call                  |
//! | [`routing`]           | the headers that `twinkeep agent` routes by                       |
//! | [`json`], `http`      | conversion between JSON and protobuf; bodies and responses        |
//! | `readiness`           | the response to `/readyz`                                         |
//! | [`limits`]            | sizes and timeouts                                                |
//! | `encoding`            | base64, and buffers that are wiped                                |

#[macro_use]
mod client;

pub mod alibaba;
mod audit;
pub mod aws;
mod detached;
mod drain;
mod encoding;
mod error;
mod http;
pub mod json;
mod json_api;
pub mod limits;
pub mod openapi;
mod readiness;
mod routes;
pub mod routing;
mod server;
pub mod sigv4;
pub mod vault;
mod xks;

pub use self::readiness::Readiness;
pub use self::routes::{Router, router};
pub use self::server::serve;

#[cfg(test)]
mod tests {
    #[test]
    fn imports_point_to_lower_layers() {
        twinkeep_testkit::layers::assert_layered(
            concat!(env!("CARGO_MANIFEST_DIR"), "/src"),
            &[
                &["limits", "encoding", "readiness"],
                &["json", "http", "routing", "audit", "detached", "drain"],
                &["client", "sigv4"],
                &["openapi"],
                &["alibaba", "aws", "vault", "xks"],
                &["json_api", "error"],
                &["routes"],
                &["server"],
            ],
        );
    }
}
