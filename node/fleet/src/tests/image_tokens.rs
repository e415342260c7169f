//! Machines of one disk image wait for approval, and become hosts.

use crate::testing::Fleet;
use model::{
    Caller, Command, Digest, InfrastructureCommand, JoinDecision, JoinRequest, JoinRules,
    MachineId, NodeId, ReplaceHost, RestoreCommand, Role, SERIAL, Scope, TokenKind, VolumeCommand,
    limits::IMAGE_TOKEN_LIFE_MS,
};
use node_core::testing::{draft, name, profile};

const HOUR_MS: u64 = 3_600_000;

fn rules() -> JoinRules {
    JoinRules { approval: true, for_image: true.into(), ..JoinRules::default() }
}

fn infrastructure(command: InfrastructureCommand) -> Command {
    Command::Infrastructure(Box::new(command))
}

impl Fleet {
    fn with_image() -> Self {
        let mut fleet = Self::connected();
        fleet.user(Command::BindRole {
            operator: name("ann"),
            scope: Scope::Tenant(name("acme")),
            role: Role::Operator,
            more_roles: Default::default(),
            limit: Default::default(),
        });
        fleet.user(Command::CreateToken {
            id: name("image"),
            kind: TokenKind::Agent { tenant: name("acme"), rules: rules().into() },
            secret_hash: "0".repeat(64),
            expires_at: fleet.now.plus_ms(IMAGE_TOKEN_LIFE_MS),
            uses: 1,
        });
        fleet
    }

    fn register_machine(&mut self, host: &str, serial: Option<&str>) {
        let mut draft = draft(host);
        draft.annotations.extend(serial.map(|serial| (SERIAL.to_owned(), serial.to_owned())));
        self.user(Command::ApplyHost { tenant: name("acme"), draft, site: None, zone: None });
    }

    fn spends_image_token(&mut self, host: &str, key: u8) -> bool {
        let join = Command::UseToken {
            id: name("image"),
            secret_hash: "0".repeat(64),
            host: Some(name(host)),
            key: Digest([key; 32]),
            machine: Default::default(),
        };
        self.apply(Caller::System, &join).result.is_ok()
    }

    /// Answers a machine with the hostname `box` as a node does.
    fn ask_to_join(&mut self, key: u8, serial: &str) -> String {
        self.ask_to_join_as("box", key, serial)
    }

    fn ask_to_join_as(&mut self, hostname: &str, key: u8, serial: &str) -> String {
        let (tenant, token, rules) = (name("acme"), name("image"), rules());
        let source = Some([192, 0, 2, 7].into());
        let request = JoinRequest { token: &token, rules: &rules, source, time: self.now };
        let machine = MachineId { serial: serial.to_owned(), uuid: String::new() };
        let decision =
            self.state.admission(&tenant, &rules, (&name(hostname), Digest([key; 32])), &machine);
        let (command, host) = match decision.unwrap() {
            JoinDecision::Joins(host) => {
                assert!(self.spends_image_token(host.as_str(), key), "{host}");
                return format!("joins as {host}");
            }
            JoinDecision::Waits(host) => (request.renewal(&self.state, &tenant, &host), host),
            JoinDecision::Unknown(host, mut annotations) => {
                request.note(&self.state, &mut annotations);
                (Some(self.state.claim_command((&tenant, &host), annotations)), host)
            }
        };
        if let Some(command) = command {
            self.must(Caller::System, command);
        }
        host.to_string()
    }

    /// The message of the rejection, if there is one.
    fn approve_machine(&mut self, host: &str, as_host: Option<&str>) -> Option<String> {
        let approve = infrastructure(InfrastructureCommand::ApproveHost {
            tenant: name("acme"),
            host: name(host),
            as_host: as_host.map(name).into(),
            site: Default::default(),
        });
        let outcome = self.apply(Caller::Operator(name("ann")), &approve);
        outcome.result.err().map(|rejection| rejection.message)
    }

    fn replace_by_machine(&mut self, host: &str, machine: Option<&str>) {
        let request = ReplaceHost {
            tenant: name("acme"),
            host: name(host),
            spare: machine.map(name),
            empty: Vec::new(),
            overwrite: false,
            allow_newer: false,
            powered_off: false,
        };
        let restore = VolumeCommand::Restore(Box::new(RestoreCommand::ReplaceHost(request)));
        self.user(Command::Volume(Box::new(restore)));
    }

    fn has_row(&self, host: &str) -> bool {
        self.state.host(&self.tenant, &name(host)).is_some()
    }
}

#[test]
fn serial_number_proposes_a_host_and_approval_admits_one_clone() {
    let mut fleet = Fleet::with_image();
    fleet.register_machine("till", Some("SN-001"));
    assert!(!fleet.spends_image_token("till", 0xa1) && !fleet.spends_image_token("new", 0xa1));
    for key in 0xa1..0xb5 {
        assert!(fleet.ask_to_join(key, "SN-001").starts_with("till-"));
    }
    let row = fleet.state.host(&fleet.tenant, &name("till-a1a1a1a1")).unwrap();
    let marks = "code a1a1-a1a1-a1a1, serial number SN-001, from 192.0.2.7";
    assert_eq!(row.status.text, format!("waits for approval: {marks}"));
    assert!(fleet.approve_machine("till", None).unwrap().starts_with("20 machines"));

    assert_eq!(fleet.approve_machine("till-a2a2a2a2", None), None);
    assert_eq!(fleet.ask_to_join(0xc1, "SN-001"), "box-c1c1c1c1");
    assert!(!fleet.spends_image_token("till", 0xc1) && !fleet.has_row("till-a2a2a2a2"));
    // The answer to the first request may get lost.
    for _ in 0..2 {
        assert_eq!(fleet.ask_to_join(0xa2, "SN-001"), "joins as till");
    }
    let refusal = fleet.approve_machine("box-c1c1c1c1", Some("till"));
    assert_eq!(refusal.as_deref(), Some("host till has another machine"));
    assert_eq!(fleet.approve_machine("box-c1c1c1c1", Some("kiosk")), None);
    assert_eq!(fleet.ask_to_join(0xc1, "SN-001"), "joins as kiosk");
}

#[test]
fn approval_of_a_registered_host_finds_its_machine() {
    let mut fleet = Fleet::with_image();
    fleet.ask_to_join(0xa1, "SN-001");
    fleet.register_machine("till", Some("SN-001"));
    assert_eq!(fleet.approve_machine("till", None), None);
    assert_eq!(fleet.ask_to_join(0xa1, "SN-001"), "joins as till");

    fleet.register_machine("box", None);
    assert_eq!(fleet.ask_to_join(0xa2, ""), "box-a2a2a2a2");
    assert_eq!(fleet.approve_machine("box", None), None);
    assert_eq!(fleet.ask_to_join(0xa2, ""), "joins as box");
}

#[test]
fn only_the_last_chosen_machine_replaces_a_dead_one() {
    let mut fleet = Fleet::with_image();
    fleet.lose("h01", 60_000);
    for (key, serial) in [(0xa1, "SN-001"), (0xa2, "SN-002")] {
        let machine = fleet.ask_to_join(key, serial);
        fleet.replace_by_machine("h01", Some(machine.as_str()));
        assert!(!fleet.has_row(&machine));
    }
    assert!(!fleet.spends_image_token("h01", 0xa1));
    assert_eq!(fleet.ask_to_join(0xa1, "SN-001"), "box-a1a1a1a1");
    assert_eq!(fleet.ask_to_join(0xa2, "SN-002"), "joins as h01");
    let (tenant, host, node) = (name("acme"), name("h01"), NodeId(1));
    let (agent_key, profile) = (Digest([0xa2; 32]), Box::new(profile()));
    fleet.must(Caller::Node(node), Command::ConnectHost { tenant, host, node, agent_key, profile });
    assert_eq!(fleet.state.cluster_of(&fleet.tenant, &name("h01")), Some(&name("c01")));
}

#[test]
fn hostname_does_not_bring_a_barred_machine_back() {
    let mut fleet = Fleet::with_image();
    fleet.lose("h01", 60_000);
    fleet.replace_by_machine("h01", None);
    let machine = fleet.ask_to_join_as("h01", 0xa1, "");
    assert!(fleet.approve_machine("h01", None).unwrap().contains("may be the barred machine"));
    assert_eq!(fleet.ask_to_join_as("h01", 0xa1, ""), machine);
    assert_eq!(fleet.approve_machine(&machine, Some("h01")), None);
    assert_eq!(fleet.ask_to_join_as("h01", 0xa1, ""), "joins as h01");
}

#[test]
fn silence_and_revocation_remove_only_machines_that_wait() {
    let mut fleet = Fleet::with_image();
    let [silent, asking, approved] = [0xa1, 0xa2, 0xa3].map(|key| fleet.ask_to_join(key, ""));
    assert_eq!(fleet.approve_machine(&approved, None), None);
    fleet.now = fleet.now.plus_ms(20 * HOUR_MS);
    fleet.ask_to_join(0xa2, "");
    fleet.now = fleet.now.plus_ms(10 * HOUR_MS);
    for host in [&silent, &asking, &approved] {
        let expire =
            InfrastructureCommand::ExpireWaiting { tenant: name("acme"), host: name(host) };
        fleet.must(Caller::System, infrastructure(expire));
    }
    assert!(!fleet.has_row(&silent) && fleet.has_row(&asking));
    fleet.user(Command::RevokeToken { id: name("image") });
    assert!(!fleet.has_row(&asking) && fleet.has_row(&approved));
}

#[test]
fn token_outlasts_its_creator_and_announces_its_end() {
    let mut fleet = Fleet::with_image();
    let unbind = Command::UnbindRole { operator: name("ann"), scope: Scope::Tenant(name("acme")) };
    fleet.must(Caller::System, unbind);
    let warns =
        |fleet: &Fleet| fleet.present_problems().iter().any(|found| found.id == "approval/token");
    fleet.now = fleet.now.plus_ms(IMAGE_TOKEN_LIFE_MS - 91 * 24 * HOUR_MS);
    assert!(!warns(&fleet));
    fleet.now = fleet.now.plus_ms(48 * HOUR_MS);
    assert!(warns(&fleet));
}
