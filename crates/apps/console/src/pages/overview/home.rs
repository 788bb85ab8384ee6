//! The first page of a user who may not see the cluster's health.

use twinkeep_core::access::Permission as P;

use super::banner;
use crate::pages::operations::seals::Seals;
use crate::pages::usable::{self, Kind};
use crate::pages::{keys, secrets};
use crate::problem::Result;
use crate::request::{On, Reply, Request};
use crate::view::{Action, Block, Card, Page, Tone};

pub(super) async fn show(r: &Request<'_>) -> Result<Reply> {
    let has_keys = r.may(P::DescribeKey, On::Any) || r.may(P::ListKeys, On::Any);
    let has_secrets = r.may(P::ListSecrets, On::Any);
    let mut page = seal_page(r, has_keys || has_secrets).await?;
    if page.is_none() && !r.may(P::ListKeys, On::Any) {
        page = Box::pin(usable_page(r)).await?;
    }
    let page = match page {
        Some(page) => page,
        None if has_keys => return Box::pin(keys::list(r)).await,
        None if has_secrets => return Box::pin(secrets::list(r)).await,
        None => {
            let get = r.action(t!("get-access"), "keys", P::Encrypt, On::Any).inviting();
            let mine = Action::link(t!("access-your-access"), "access/me");
            let blocks =
                [Block::note(Tone::Info, t!("home-nothing")), Block::Actions(vec![get, mine])];
            Page { cards: vec![Card::new("", blocks)], ..Page::new(t!("overview"), "") }
        }
    };
    Ok(page.into())
}

/// Returns the keys and secrets that the user can use, if there are any.
async fn usable_page(r: &Request<'_>) -> Result<Option<Page>> {
    let (keys, secrets) =
        tokio::join!(usable::list(r, Kind::Keys, "./"), usable::list(r, Kind::Secrets, "./"));
    let lists = [(t!("usable-keys"), keys?), (t!("usable-secrets"), secrets?)];
    let cards: Vec<_> =
        lists.into_iter().filter_map(|(title, blocks)| Some(Card::new(title, blocks?))).collect();
    Ok((!cards.is_empty()).then(|| Page { cards, ..Page::new(t!("overview"), "") }))
}

/// Returns the state of the seals if it blocks the user, or if unsealing is what the user is here
/// for.
async fn seal_page(r: &Request<'_>, has_other_work: bool) -> Result<Option<Page>> {
    let unseals = r.may(P::Unseal, On::Cluster);
    if !unseals && !r.identity.sealed() {
        return Ok(None);
    }
    let seals = Seals::load(r).await?;
    let all = |sealed| seals.states().all(|state| state == sealed);
    let mut cards = if all(true) {
        vec![banner(Tone::Bad, t!("overview-sealed"), t!("overview-sealed-text"))]
    } else if !unseals || (all(false) && has_other_work) {
        return Ok(None);
    } else if all(false) {
        vec![banner(Tone::Good, t!("home-unsealed"), t!("home-unsealed-text"))]
    } else {
        Vec::new()
    };
    match unseals {
        true => cards.extend(seals.cards(r)),
        false => cards.push(Card::bare([Block::note(Tone::Info, t!("home-ask-holders"))])),
    }
    Ok(Some(Page { cards, is_live: true, ..Page::new(t!("overview"), "") }))
}
