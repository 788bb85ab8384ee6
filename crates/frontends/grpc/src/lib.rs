//! The gRPC front end, which forwards every RPC to [`Operations`](twinkeep_api::Operations).
//!
//! hyper calls it directly. Only health, reflection and the peer services use tonic's router and
//! generated servers.
//!
//! | file            | contents                                                      |
//! |-----------------|---------------------------------------------------------------|
//! | `server.rs`     | [`Server`]: a port's services, HTTP/2 settings and shutdown   |
//! | `connection.rs` | [`Connection`]: a request's sender, queue time and timeout    |
//! | `handler.rs`    | maps a path to its RPC, and runs the RPC                      |
//! | `headers.rs`    | the request headers that affect a call                        |
//! | `request.rs`    | reads the messages of a request                               |
//! | `response.rs`   | [`ResponseBody`]: writes messages and trailers                |
//! | `frame.rs`      | the length prefix of a message                                |

mod connection;
mod frame;
mod handler;
mod headers;
pub mod health;
mod request;
mod response;
mod server;
mod status;
mod stream;

pub use self::connection::Connection;
pub use self::response::ResponseBody;
pub use self::server::Server;
