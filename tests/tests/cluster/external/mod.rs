//! Both ends of the XKS Proxy API, each against another project's implementation.

mod backend;
mod proxy;

const ADMIN: &str = "twinkeep --as admin";
