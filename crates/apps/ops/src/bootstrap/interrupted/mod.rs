//! Runs the real planner and loop against fake hosts, with a fault at every step.

mod world;

use std::path::Path;

use twinkeep_client::v1;
use twinkeep_delivery::Access;

use self::world::{Data, World};
use super::cluster_file::ClusterFile;
use super::plan::{Goal, Look, People, Start, Step};
use super::restore::RestoreFlags;
use super::tests::key;
use crate::bucket::Credential;
use crate::faults::{Fault, Faulty, KILLED, Schedule, schedules};

const BUCKET: &str = "s3://kms/prod?region=eu-west-1";
const DATA: [&str; 2] = ["a key", "a revocation"];
const RUNS_MAX: usize = 40;

type Trial<'a> = Faulty<Goal<'a>, World<'a>>;

fn file(nodes: &str, settings: &str) -> ClusterFile {
    let node = |name: &str| {
        let (zone, role) = (&name[..1], if name == "w1" { "witness" } else { "data" });
        let address = format!("10.0.{}.{}", name.as_bytes()[0], &name[1..]);
        format!("nodes.{name} = {{ zone = '{zone}', address = '{address}', role = '{role}' }}\n")
    };
    let zone = |name: char| format!("zones.{name}.cidr = '10.0.{}.0/24'\n", u32::from(name));
    let (nodes, zones) =
        (nodes.split(' ').map(node).collect::<String>(), ['a', 'b', 'w'].map(zone).concat());
    let operators = format!("operators = {{ ann = '{}', bob = '{}' }}", key(1), key(2));
    ClusterFile::parse(&format!("backup = '{BUCKET}'\n{operators}\n{zones}{nodes}{settings}"))
        .unwrap()
}

/// What the scenarios borrow.
struct Given {
    small: ClusterFile,
    /// Compared with `small`, it adds a zone, drops nodes, and changes a setting of `a1`.
    large: ClusterFile,
    bucket: Access,
    flags: RestoreFlags,
}

impl Given {
    fn new() -> Self {
        Self {
            small: file("a1 a2 a3", ""),
            large: file("a1 b1 w1", "data-config.api.threads = 1"),
            bucket: Credential::default().read(BUCKET).unwrap(),
            flags: RestoreFlags::default(),
        }
    }

    fn install(&self) -> World<'_> {
        World::new(Goal {
            cluster: &self.large,
            file: Path::new("prod.toml"),
            out: Path::new("prod"),
            start: Start::Initialize,
            apply_changes: false,
            is_setup: false,
            credential: Some(&self.bucket),
        })
    }

    fn growth(&self) -> World<'_> {
        let mut world = self.install();
        world.goal.cluster = &self.small;
        let mut trial = Trial::new(world, Schedule::new());
        finish(&mut trial).unwrap();
        let mut world = trial.fake;
        (world.goal.cluster, world.goal.credential) = (&self.large, None);
        world.cluster.data = DATA.into();
        world
    }

    fn restore(&self) -> World<'_> {
        let mut world = self.install();
        (world.goal.start, world.goal.credential) =
            (Start::Restore(&self.flags, &self.bucket), None);
        world.backup = DATA.into();
        world
    }
}

/// Runs once, and then does what that run asks of people. Returns whether it has reached the goal,
/// or a message that asks for something else.
fn run_and_follow(trial: &mut Trial<'_>) -> Result<bool, String> {
    let goal = trial.fake.goal;
    let (ended, world) = (trial.run(&goal), &mut trial.fake);
    let unseal =
        |world: &mut World<'_>| world.machines.values_mut().for_each(|one| one.is_sealed = false);
    match ended {
        Ok(None) => return Ok(true),
        Ok(Some(People::Operators)) => world.is_approved = true,
        Ok(Some(People::User)) => world.goal.apply_changes = true,
        Ok(Some(People::ForRestore(_))) if !world.has_operator_keys => {
            world.has_operator_keys = true
        }
        Ok(Some(People::ForRestore(_))) => unseal(world),
        Err(text) if text == KILLED => {}
        Err(text) if text.contains("connection refused") || text.contains("it is running") => {
            world.machines.values_mut().for_each(|machine| machine.is_down = false);
        }
        Err(text) if text.contains("it is sealed") => unseal(world),
        Err(text) if text.contains("its output was lost") => world.wipe(0),
        Err(text) if text.contains("left of an earlier attempt") => world.wipe(2),
        Err(text) if text.contains("later entries") && world.files.is_restoring => {
            (0..goal.cluster.nodes.len()).for_each(|index| world.wipe(index));
        }
        Err(text) => {
            let (_, id) = text.split_once("first run `twinkeep cluster remove ").ok_or(&text)?;
            world.cluster.members.retain(|one| id != format!("{}`", one.node_id));
        }
    }
    Ok(false)
}

fn finish(trial: &mut Trial<'_>) -> Result<(), String> {
    for _ in 0..RUNS_MAX {
        if run_and_follow(trial)? {
            return Ok(());
        }
    }
    Err(format!("no progress after {:?}", trial.last_run))
}

fn count_steps(start: &World<'_>) -> usize {
    let mut trial = Trial::new(start.clone(), Schedule::new());
    finish(&mut trial).unwrap();
    trial.count
}

fn survives_every_fault(start: &World<'_>, data: &Data) {
    for schedule in schedules(count_steps(start), 2 * start.goal.cluster.nodes.len()) {
        let mut trial = Trial::new(start.clone(), schedule.clone());
        let ended = finish(&mut trial).and_then(|()| {
            // The last step may have lost a host that it did not need.
            trial.schedule.clear();
            finish(&mut trial)
        });
        let world = &trial.fake;
        if let Err(text) = ended {
            // Only a restore helps once the disks of the file's data nodes are gone.
            let is_lost =
                |fault: &Fault| matches!(fault, Fault::LoseHost(choice) if choice % 2 == 1);
            assert!(schedule.values().any(is_lost), "{schedule:?}: {text}");
            let remedy = match world.has_data_node() {
                true => "replace nodes one at a time",
                false => "no data node of this file belongs to it",
            };
            assert!(text.contains(remedy), "{schedule:?}: {text}");
            continue;
        }
        let (cluster, files) = (&world.cluster, &world.files);
        let mut keys = Vec::new();
        for node in world.goal.cluster.nodes.values() {
            let machine = &world.machines[&node.name];
            assert_eq!(machine.identity.as_ref(), Some(&cluster.id), "{schedule:?}");
            assert_eq!(machine.config, world.goal.cluster.node_config(node).ok(), "{schedule:?}");
            assert!(!machine.has_shares && !machine.is_restarting, "{schedule:?}");
            keys.extend(machine.key.map(u64::from));
        }
        let is_wanted =
            |one: &v1::Member| one.standing() == v1::Standing::Voter && keys.contains(&one.node_id);
        assert!(
            cluster.members.len() == keys.len() && cluster.members.iter().all(is_wanted),
            "{schedule:?}"
        );
        assert!(
            cluster.data == *data && cluster.has_backup && !cluster.has_temporary_admin,
            "{schedule:?}"
        );
        assert!(!files.is_restoring && !files.is_initializing, "{schedule:?}");
        let is_restored = matches!(world.goal.start, Start::Restore(..));
        assert!(is_restored || world.shares_of.as_ref() == Some(&cluster.id), "{schedule:?}");
    }
}

#[test]
fn install_survives_a_fault_at_every_step() {
    survives_every_fault(&Given::new().install(), &Data::new());
}

#[test]
fn growth_survives_a_fault_at_every_step() {
    survives_every_fault(&Given::new().growth(), &DATA.into());
}

#[test]
fn restore_survives_a_fault_at_every_step() {
    survives_every_fault(&Given::new().restore(), &DATA.into());
}

/// Returns the world after each step of a procedure, as a kill leaves it.
fn after_each_step<'a>(start: &World<'a>) -> Vec<World<'a>> {
    let killed_at = |step| {
        let mut trial = Trial::new(start.clone(), [(step, Fault::KillAfter)].into());
        while trial.count <= step {
            run_and_follow(&mut trial).unwrap();
        }
        trial.fake
    };
    [start.clone()].into_iter().chain((0..count_steps(start)).map(killed_at)).collect()
}

#[test]
fn revocation_that_an_old_node_backs_up_during_a_restore_is_not_lost() {
    let given = Given::new();
    for mut world in after_each_step(&given.restore()) {
        world.backup.insert("a late revocation");
        let mut trial = Trial::new(world, Schedule::new());
        match finish(&mut trial) {
            Ok(()) => assert_eq!(trial.fake.cluster.data, trial.fake.backup),
            Err(text) => assert!(text.contains("later entries") && trial.fake.files.is_restored()),
        }
    }
}

#[test]
fn interrupted_restart_is_finished_although_a_later_host_is_down() {
    let given = Given::new();
    let mut trial = Trial::new(given.growth(), Schedule::new());
    trial.fake.machine(0).is_restarting = true;
    trial.fake.machine(2).is_down = true;
    let goal = trial.fake.goal;
    assert!(trial.run(&goal).is_err_and(|text| text.contains("connection refused")));
    assert!(!trial.fake.machine(0).is_restarting);
}

/// Tells whether a step may precede the first look at the running cluster, which depends on it.
fn opens_the_cluster(step: Step, had_cluster: bool) -> bool {
    match step {
        Step::Configure(_) | Step::StartFirst | Step::BeginRestore | Step::Restore => !had_cluster,
        Step::Initialize | Step::CleanUp | Step::CreateOps => true,
        Step::SaveRestored | Step::Unseal(_) | Step::IssueCallers => true,
        _ => false,
    }
}

#[test]
fn no_change_precedes_a_refusal_that_could_have_been_known() {
    type Mistake = fn(&mut World<'_>);
    // Each has its refusal, and whether only the running cluster shows it.
    let mistakes: [(Mistake, &str, bool); 8] = [
        (|world| world.machine(2).identity = Some("clu-other".to_owned()), "clu-other", false),
        (|world| world.machine(2).config = Some("[".to_owned()), "twinkeepd.toml", false),
        (|world| world.machine(2).is_down = true, "connection refused", false),
        (
            |world| {
                world.wipe(2);
                world.machine(2).is_outdated = true;
            },
            "has Twinkeep 0.1.0",
            false,
        ),
        (|world| world.approvals_min = 3, "operators or approvals differ", true),
        (|world| world.failing = Some(Look::AllowLists), "AllowLists", true),
        (
            |world| (world.failing, world.goal.apply_changes) = (Some(Look::Unsealing), true),
            "Unsealing",
            true,
        ),
        (
            |world| {
                (world.goal.credential, world.goal.apply_changes) = (None, true);
                (world.files.backup, world.cluster.has_backup) = (None, false);
            },
            "--access-key-id",
            true,
        ),
    ];
    let given = Given::new();
    for start in [given.install(), given.growth(), given.restore()] {
        let is_restore = matches!(start.goal.start, Start::Restore(..));
        for world in after_each_step(&start) {
            // A restore does not apply the file's backup.
            for (make, refusal, needs_cluster) in &mistakes[..if is_restore { 7 } else { 8 }] {
                let mut trial = Trial::new(world.clone(), Schedule::new());
                make(&mut trial.fake);
                let (goal, had_cluster) = (trial.fake.goal, world.has_data_node());
                let (ended, steps) = (trial.run(&goal), &trial.last_run);
                let is_needed = |step: &Step| {
                    matches!(step, Step::FinishRestart(_))
                        || *needs_cluster && opens_the_cluster(*step, had_cluster)
                };
                assert!(steps.iter().all(is_needed), "{steps:?} precede `{refusal}`");
                match ended {
                    Err(text) => assert!(text.contains(refusal), "{refusal}: {text}"),
                    Ok(people) => {
                        assert!(matches!(people, Some(People::ForRestore(_))), "{refusal}")
                    }
                }
            }
        }
    }
}

#[test]
fn restore_changes_nothing_if_its_keys_or_its_old_nodes_refuse_it() {
    let given = Given::new();
    for mut world in after_each_step(&given.restore()) {
        let look = if world.has_data_node() { Look::OldNodes } else { Look::OperatorKeys };
        if world.files.is_restored() {
            continue;
        }
        world.failing = Some(look);
        let (goal, mut trial) = (world.goal, Trial::new(world, Schedule::new()));
        assert_eq!(trial.run(&goal).err(), Some(format!("the check {look:?} fails")));
        // The old nodes' addresses come with the restore's output.
        assert!(trial.last_run.iter().all(|step| *step == Step::SaveRestored));
    }
}
