//! `twinkeep cluster rotate-ca`.

mod survey;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::Serialize;
use twinkeep_cli_base::ui::effect::{Effect, durable};
use twinkeep_cli_base::ui::names::Named;
use twinkeep_cli_base::ui::output::{Show, replace, shown};
use twinkeep_client::{Client, Error, v1};
use twinkeep_files::input;
use twinkeep_pki::pem;

use self::survey::Survey;
use crate::context::Context;

/// A step of a CA rotation. Repeating a step changes nothing.
#[derive(Debug)]
#[expect(missing_docs, reason = "the command's help describes each option")]
pub enum RotateCa {
    Start { out: PathBuf, lifetime_days: u32 },
    Switch { back: bool, force: bool },
    Status { out: Option<PathBuf> },
    Retire { force: bool, out: Option<PathBuf> },
    Cancel { force: bool, out: Option<PathBuf> },
}

impl RotateCa {
    /// Takes the step, and shows its result.
    pub async fn run(self, context: &impl Context, client: &Client) -> anyhow::Result<()> {
        let survey = Survey::of(context, client).await?;
        let phase_before = survey.cas.phase;
        let mut request = v1::RotateCaRequest::default();
        let (step, out) = match self {
            Self::Status { out } => {
                write_ca_file(out.as_deref(), &survey.cas.endpoint_roots_pem)?;
                return context.show(&survey.view());
            }
            Self::Start { out, lifetime_days } => {
                request.lifetime_days = lifetime_days;
                (v1::CaStep::Start, Some(out))
            }
            Self::Switch { back, force } => {
                let (step, from) = match back {
                    true => (v1::CaStep::SwitchBack, v1::CaPhase::Switched),
                    false => (v1::CaStep::Switch, v1::CaPhase::Trusting),
                };
                if !force {
                    check_switch(context, client, survey, from).await?;
                }
                (step, None)
            }
            Self::Retire { force, out } => {
                if !force {
                    check_end(context, client, survey, v1::CaPhase::Switched).await?;
                }
                request.force = force;
                (v1::CaStep::Retire, out)
            }
            Self::Cancel { force, out } => {
                if !force {
                    check_end(context, client, survey, v1::CaPhase::Trusting).await?;
                }
                request.force = force;
                (v1::CaStep::Cancel, out)
            }
        };
        let ends_rotation = matches!(step, v1::CaStep::Retire | v1::CaStep::Cancel);
        request.set_step(step);
        let response = context.slow(client).rotate_ca(request).await?;
        write_ca_file(out.as_deref(), &response.endpoint_roots_pem)?;
        let result = StepResult {
            phase: v1::CaPhase::name(response.phase),
            issuing_generation: response.issuing_generation,
            // A retried or hedged attempt finds that the first attempt has taken the step.
            changed: response.changed || response.phase != phase_before,
            ca_file: out.as_deref().map(shown),
            next: next_step(response.phase()),
            durability: v1::Durability::name(response.durability),
            effect: ends_rotation
                .then(|| Effect::of(response.effective_everywhere, response.pending_in)),
        };
        context.show(&result)
    }
}

fn write_ca_file(path: Option<&Path>, roots_pem: &str) -> anyhow::Result<()> {
    let written = path.map_or(Ok(()), |path| replace(path, roots_pem.as_bytes(), 0o644));
    written
        .context("the CA file was not written; run `twinkeep cluster rotate-ca status --out FILE`")
}

/// Refuses a switch after which this CLI, or a node that is behind, would reject the new
/// certificates. In another phase than `from`, the cluster decides.
async fn check_switch(
    context: &dyn Context,
    client: &Client,
    survey: Survey,
    from: v1::CaPhase,
) -> anyhow::Result<()> {
    let Some(target) = survey.cas.other.as_ref().filter(|_| survey.cas.phase() == from) else {
        return Ok(());
    };
    if let Some(path) = context.config()?.root
        && !has_root(&path, &target.endpoint_root_pem)?
    {
        let path = shown(&path);
        return Err(Error::Precondition(format!(
            "{path} lacks the endpoint root of generation {}, so this context could not connect \
             after the switch; run `twinkeep cluster rotate-ca status --out {path}`, and give \
             that file to every client",
            target.generation
        ).into())
        .into());
    }
    let survey = survey.wait_until(context, client, |survey| survey.behind().is_empty()).await?;
    refuse_for(&survey.behind())
}

fn has_root(path: &Path, root_pem: &str) -> anyhow::Result<bool> {
    let cannot_read = || format!("cannot read the root certificates in {}", shown(path));
    let text = input::pem(path, input::TEXT_BYTES_MAX).with_context(cannot_read)?;
    let present = pem::read_certificates(&text).with_context(cannot_read)?;
    Ok(pem::read_certificates(root_pem.as_bytes())?.iter().all(|root| present.contains(root)))
}

/// Refuses to retire or cancel while any data node may depend on the other generation. In another
/// phase than `from`, the cluster decides.
async fn check_end(
    context: &dyn Context,
    client: &Client,
    survey: Survey,
    from: v1::CaPhase,
) -> anyhow::Result<()> {
    if survey.cas.phase() != from {
        return Ok(());
    }
    // A node that lags still lists a caller that has just renewed, and nodes replace their own
    // certificates a few seconds after a switch.
    let index = survey.cas.state_index;
    let is_settled = |survey: &Survey| {
        survey.has_applied(index)
            && (!survey.old_callers().is_empty() || survey.with_old_endpoint().is_empty())
    };
    let survey = survey.wait_until(context, client, is_settled).await?;
    refuse_for(&survey.obstacles())
}

fn refuse_for(problems: &[String]) -> anyhow::Result<()> {
    if problems.is_empty() {
        return Ok(());
    }
    let problems = problems.join("; ");
    Err(Error::Precondition(format!(
        "nothing was changed: {problems}. See `twinkeep cluster rotate-ca status`, or pass --force"
    ).into())
    .into())
}

fn next_step(phase: v1::CaPhase) -> Option<&'static str> {
    match phase {
        v1::CaPhase::Unspecified | v1::CaPhase::Idle => None,
        v1::CaPhase::Trusting => Some(
            "give every client the CA file and restart it, then run `twinkeep cluster rotate-ca \
             switch`",
        ),
        v1::CaPhase::Switched => Some(
            "renew every caller's certificate with `twinkeep access renew-certificate`, then run \
             `twinkeep cluster rotate-ca retire`",
        ),
    }
}

#[derive(Debug, Serialize)]
struct StepResult {
    phase: &'static str,
    issuing_generation: u32,
    changed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    ca_file: Option<String>,
    #[serde(skip)]
    next: Option<&'static str>,
    durability: &'static str,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    effect: Option<Effect>,
}

impl Show for StepResult {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "phase        {}{}",
            self.phase,
            if self.changed { "" } else { " (unchanged)" }
        )?;
        writeln!(out, "issuing      generation {}", self.issuing_generation)?;
        self.ca_file.iter().try_for_each(|path| writeln!(out, "CA file      {path}"))?;
        self.next.iter().try_for_each(|next| writeln!(out, "next         {next}"))?;
        self.effect.iter().try_for_each(|effect| effect.table(out))?;
        durable(out, Some(self.durability))
    }
}
