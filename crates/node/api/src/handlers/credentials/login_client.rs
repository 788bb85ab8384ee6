//! Checks the client with which `twinkeep login` signs people in at an issuer.

use twinkeep_core::credential::LoginClient;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::state::jwts::https_url;
use twinkeep_proto::v1;

/// Returns an issuer's login client, if it has one.
pub(super) fn parse(issuer: &v1::JwtIssuer) -> Result<Option<Box<LoginClient>>, CallError> {
    let Some(wire) = &issuer.login_client else { return Ok(None) };
    field::parse_with("issuer.issuer", &issuer.issuer, https_url)?;
    if issuer.rules.is_empty() {
        let hint = "`twinkeep login` calls with the provider's token, so a rule must name its \
                    caller (--caller)";
        return Err(Invalid::Missing { field: "issuer.rules", hint }.into());
    }
    let field = "issuer.login_client.client_id";
    let client_id = word(field, &wire.client_id, 256)?;
    if !issuer.audiences.contains(&client_id) {
        let problem = "its tokens would be refused; add it to the audiences (--audience)".into();
        return Err(Invalid::Text { field, problem }.into());
    }
    let field = "issuer.login_client.scopes";
    check(field, wire.scopes.len(), 8, "give fewer")?;
    let scopes = wire.scopes.iter().map(|scope| word(field, scope, 64));
    let public_secret = match wire.public_secret.as_str() {
        "" => String::new(),
        given => word("issuer.login_client.public_secret", given, 128)?,
    };
    let scopes = scopes.collect::<Result<_, _>>()?;
    Ok(Some(Box::new(LoginClient { client_id, scopes, public_secret })))
}

fn word(field: &'static str, text: &str, bytes_max: usize) -> Result<String, Invalid> {
    if (1..=bytes_max).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(text.to_owned());
    }
    let problem = format!("give 1 to {bytes_max} ASCII characters without spaces");
    Err(Invalid::Text { field, problem })
}
