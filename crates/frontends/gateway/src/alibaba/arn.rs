//! Reads the ARNs of keys and secrets, which both of Alibaba's APIs accept.

/// Returns an ARN's instance and resource. The instance is empty in an ARN with an Alibaba account
/// number.
pub(super) fn split_arn(text: &str) -> Option<(&str, &str)> {
    let (_region, rest) = text.strip_prefix("acs:kms:")?.split_once(':')?;
    let (account, resource) = rest.split_once(':')?;
    Some((if account.bytes().all(|byte| byte.is_ascii_digit()) { "" } else { account }, resource))
}

/// Converts a key's id, alias or ARN to what RPCs accept.
pub(super) fn key_reference(text: &str) -> String {
    match split_arn(text) {
        Some((instance, alias)) if !instance.is_empty() && alias.starts_with("alias/") => {
            format!("{instance}/{alias}")
        }
        Some((_, resource)) => resource.strip_prefix("key/").unwrap_or(resource).to_owned(),
        None => text.to_owned(),
    }
}

/// Converts a secret's name or ARN to its instance, which may be empty, and its name.
pub(super) fn secret_reference(text: &str) -> (String, String) {
    let in_arn = split_arn(text)
        .and_then(|(instance, resource)| Some((instance, resource.strip_prefix("secret/")?)));
    let (instance, name) = in_arn.unwrap_or(("", text));
    (instance.to_owned(), name.to_owned())
}
