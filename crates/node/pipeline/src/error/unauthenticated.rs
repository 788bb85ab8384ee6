//! Errors in a caller's credential.

/// Why the caller could not be authenticated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unauthenticated {
    /// No certificate was shown.
    #[error(
        "the connection has no client certificate; connect with a certificate issued by the \
         cluster's caller CA (IssueCallerCertificate, `twinkeep access issue-certificate`), or \
         send a bearer token"
    )]
    NoCertificate,
    /// The certificate is a node's.
    #[error("the certificate is a node certificate; callers need a certificate from the caller CA")]
    NotACaller,
    /// The certificate is of another cluster.
    #[error("the certificate belongs to another cluster")]
    OtherCluster,
    /// The certificate is not valid now.
    #[error("the certificate is not valid now; renew it, and check the clock on both sides")]
    NotValidNow,
    /// A signed request was not accepted, for this reason.
    #[error("{0}")]
    Signature(&'static str),
    /// The bearer token has expired or is not valid yet.
    #[error(
        "the bearer token has expired or is not valid yet; get a new one, and check the clock on \
         both sides"
    )]
    TokenExpired,
    /// The certificate or token is revoked.
    #[error("credential {0} is revoked")]
    Revoked(twinkeep_core::credential::CredentialId),
    /// The credential's holder is offboarded, or was after the token was issued.
    #[error(
        "the holder of this credential was offboarded; if an admin has reinstated you, sign in \
         again"
    )]
    Offboarded,
    /// The certificate's CA is no longer trusted.
    #[error(
        "the certificate's CA was retired; reconnect with a renewed certificate, or ask an admin \
         for a new one (`twinkeep access issue-certificate`)"
    )]
    RetiredCa,
    /// This node cannot verify the token. Another node may be able to.
    #[error("{0}")]
    Unverifiable(&'static str),
}

impl Unauthenticated {
    /// One message for every cause, so that an unauthenticated caller learns nothing about an id.
    pub const ACCESS_KEY: &str =
        "the AccessKey is unknown or revoked, or the signature does not match its secret";
}
