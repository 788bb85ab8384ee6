//! Applies the options of a restore to its point, and collects every option that is missing. A
//! restore, a dry run and a rehearsal share this step, which writes only to the point's scratch
//! state.

use anyhow::{Context as _, ensure};
use twinkeep_core::id::Incarnation;

use super::admin::Admin;
use super::first_node::NodeArgs;
use super::point::Point;
use super::report::{Report, warn};
use super::{cas, random};

/// What a restore will do.
pub(super) struct Plan<'a> {
    /// The restore's random id.
    pub(super) id: [u8; 16],
    pub(super) begins: Incarnation,
    pub(super) admin: Option<Admin<'a>>,
    pub(super) report: Report,
    /// One sentence for each problem, which names its flag.
    missing: Vec<String>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(options: &'a NodeArgs, point: &Point<'_>) -> anyhow::Result<Self> {
        let (id, mut missing) = (random()?, point.missing.clone());
        let begins = incarnation(options.incarnation, point, &mut missing)?;
        if options.new_cas {
            cas::replace(point).context("--new-cas: cannot create the CAs")?;
        }
        let expiry = cas::check_expiry(point)?;
        let has_expired = expiry.is_some();
        missing.extend(expiry);

        let out = options.admin_out.as_deref();
        let admin =
            out.filter(|_| !has_expired).map(|out| Admin::issue(point, id, out)).transpose()?;
        let carried = point.amend(admin.as_ref())?;
        let lockout = if options.new_cas || has_expired {
            Some("new CAs accept no existing certificate")
        } else {
            carried.as_ref().is_some_and(|carried| carried.needs_admin).then_some(
                "no cluster admin may be left: a credential or JWT issuer that an admin may have \
                 used was revoked later, and no valid admin certificate or token is on record \
                 (the certificate from `init` never is)",
            )
        };
        if let (Some(why), None) = (lockout, out) {
            missing.push(format!(
                "{why}; pass --admin-out DIR to issue a certificate for a new admin"
            ));
        }
        Ok(Self { id, begins, admin, report: Report::new(point, carried)?, missing })
    }

    /// Fails with all missing options, if there are any.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let problems: Vec<_> =
            self.missing.iter().map(|problem| problem.replace('\n', "\n  ")).collect();
        ensure!(problems.is_empty(), "nothing was restored:\n- {}", problems.join("\n- "));
        Ok(())
    }
}

/// Returns the new incarnation. Names in a bucket are not authenticated, so they never choose it.
fn incarnation(
    requested: Option<u64>,
    point: &Point<'_>,
    missing: &mut Vec<String>,
) -> anyhow::Result<Incarnation> {
    let next = |last: Incarnation| last.next().context("there is no higher incarnation");
    let saved = point.incarnation;
    let begins = match requested {
        Some(number) => Incarnation::new(number).context("--incarnation")?,
        None => next(saved)?,
    };
    let listed =
        point.origin.as_ref().map_or(saved, |origin| origin.highest_incarnation.max(saved));
    if begins <= saved {
        missing.push(format!(
            "incarnation {begins} cannot follow the backup's incarnation {saved}, so specify a \
             higher number: pass --incarnation {}",
            next(listed)?
        ));
    } else if begins <= listed {
        let problem = format!(
            "the bucket already has objects of incarnation {listed}, whose version numbers could \
             be reused"
        );
        match requested {
            Some(_) => warn(&problem),
            None => missing.push(format!("{problem}; pass --incarnation {}", next(listed)?)),
        }
    }
    Ok(begins)
}
