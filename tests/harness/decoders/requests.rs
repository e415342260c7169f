//! API requests: decoded like on the wire, converted like in the services, and decided on a small state.

use super::{fleet, kind_of};
use api::{
    access::TenantRequest,
    convert::{self, command, draft},
    page::ParsedPage,
    selector::Selector,
    v1::{self, agent_message, document::Draft},
};
use model::{Caller, Command, Digest, Name, NodeId, Rejection, Timestamp};
use prost::Message;

/// The commands of a request, or its rejection. A request that changes nothing has no command.
type Conversion = Result<Vec<Command>, Rejection>;

/// Reads the rest as a request of the kind that the first byte names.
pub(super) fn requests(bytes: &[u8]) -> bool {
    let Some((kind, message)) = kind_of(bytes) else { return false };
    let Some(Ok(commands)) = asked(kind, message) else { return false };
    for command in commands {
        let caller = caller(&command);
        fleet::decide(caller, &command);
    }
    true
}

/// The caller of a command that no operator may send.
fn caller(command: &Command) -> Caller {
    match command {
        Command::ReportJobs { tenant, host, .. } | Command::ReportHost { tenant, host, .. } => {
            Caller::Agent { tenant: tenant.clone(), host: host.clone() }
        }
        Command::ConnectHost { .. } | Command::UseToken { .. } => Caller::Node(NodeId(1)),
        _ => Caller::Operator(fleet::name("root")),
    }
}

/// One entry for each request. Only append: the corpus uses the numbers.
#[expect(clippy::too_many_lines, reason = "a table with a line or two for each request")]
fn asked(kind: u8, bytes: &[u8]) -> Option<Conversion> {
    use v1::Kind;
    let one = |command: Result<Command, Rejection>| command.map(|command| vec![command]);
    Some(match kind {
        0 => {
            let request: v1::ApplyRequest = read(bytes)?;
            request_id(&request.request_id).and_then(|()| one(draft::batch(request.documents)))
        }
        1 => one(draft::apply(read::<v1::ApplyTenantRequest>(bytes)?.tenant.map(Draft::Tenant))),
        2 => one(draft::apply(in_tenant::<v1::ApplyHostRequest>(bytes)?.host.map(Draft::Host))),
        3 => {
            let request: v1::ApplyClusterRequest = in_tenant(bytes)?;
            one(draft::apply(request.cluster.map(Draft::Cluster)))
        }
        4 => {
            let request: v1::ApplyPackageRequest = in_tenant(bytes)?;
            one(draft::apply(request.package.map(Draft::Package)))
        }
        5 => {
            let request: v1::ApplyDeploymentRequest = in_tenant(bytes)?;
            one(draft::apply(request.deployment.map(Draft::Deployment)))
        }
        6 => {
            let request: v1::ApplyRoleBindingRequest = read(bytes)?;
            one(draft::apply(request.role_binding.map(Draft::RoleBinding)))
        }
        7 => {
            let request: v1::DeleteRequest = in_tenant(bytes)?;
            let kinds = [
                Kind::Tenant,
                Kind::Host,
                Kind::Cluster,
                Kind::Image,
                Kind::Package,
                Kind::Deployment,
                Kind::RoleBinding,
                Kind::Token,
                Kind::ControlNode,
            ];
            // At most one service accepts the name; for the others it is of another kind.
            let taken: Vec<_> = kinds.iter().map(|kind| command::delete(*kind, &request)).collect();
            let taken: Vec<Command> = taken.into_iter().filter_map(Result::ok).collect();
            assert!(taken.len() <= 1, "{request:?} is taken twice: {taken:?}");
            Ok(taken)
        }
        8 => one(command::cordon(&in_tenant(bytes)?)),
        9 => one(command::declare_lost(&in_tenant(bytes)?)),
        10 => one(command::distrust(in_tenant(bytes)?)),
        11 => one(command::retry_deployment(&in_tenant(bytes)?)),
        12 => one(command::retry_job(&in_tenant(bytes)?)),
        13 => create_token(read(bytes)?),
        14 => list(&in_tenant(bytes)?),
        15 => agent(read(bytes)?),
        16 => enrol(&read(bytes)?),
        17 => watch(&read(bytes)?),
        18 => logs(in_tenant(bytes)?),
        19 => in_tenant::<v1::BeginUploadRequest>(bytes)
            .map(|request| upload(&request.digest, None))?,
        20 => in_tenant::<v1::WriteChunkRequest>(bytes)
            .map(|request| upload(&request.digest, Some(&request.upload_id)))?,
        21 => in_tenant::<v1::FinishUploadRequest>(bytes)
            .map(|request| upload(&request.digest, Some(&request.upload_id)))?,
        22 => {
            in_tenant::<v1::DownloadRequest>(bytes).map(|request| upload(&request.digest, None))?
        }
        23 => {
            in_tenant::<v1::GetUploadRequest>(bytes).map(|request| upload(&request.digest, None))?
        }
        24 => in_tenant::<v1::GetRequest>(bytes).map(|request| resource(&request.resource))?,
        25 => in_tenant::<v1::RollbackDeploymentRequest>(bytes)
            .map(|request| resource(&request.resource))?,
        26 => {
            let request: v1::ListDeploymentClustersRequest = in_tenant(bytes)?;
            resource(&request.resource)
                .and_then(|none| page(request.page_size, &request.page_token, none))
        }
        27 => {
            let request: v1::ListJobsRequest = in_tenant(bytes)?;
            page(request.page_size, &request.page_token, Vec::new())
        }
        28 => read::<v1::PromoteNodeRequest>(bytes).map(|_| Ok(Vec::new()))?,
        29 => read::<v1::RemoveNodeRequest>(bytes).map(|_| Ok(Vec::new()))?,
        30 => read::<v1::TransferLeaderRequest>(bytes).map(|_| Ok(Vec::new()))?,
        31 => one(Ok(Command::RaiseFeatureLevel {
            level: read::<v1::RaiseRulesRequest>(bytes)?.level,
        })),
        32 => read::<v1::InspectRequest>(bytes).map(|_| Ok(Vec::new()))?,
        33 => read::<v1::JoinRequest>(bytes).map(|_| Ok(Vec::new()))?,
        34 => read::<v1::PeerPayload>(bytes).map(|_| Ok(Vec::new()))?,
        35 => read::<v1::SnapshotPart>(bytes).map(|_| Ok(Vec::new()))?,
        36 => read::<v1::PeerChunk>(bytes).map(|_| Ok(Vec::new()))?,
        37 => read::<v1::PeerFetchRequest>(bytes).map(|_| Ok(Vec::new()))?,
        38 => read::<v1::PeerArtifactRequest>(bytes).map(|_| Ok(Vec::new()))?,
        _ => return None,
    })
}

/// Decodes a message. Encoded and decoded again it is the same.
fn read<M: Message + Default + PartialEq>(bytes: &[u8]) -> Option<M> {
    let message = M::decode(bytes).ok()?;
    let again = M::decode(message.encode_to_vec().as_slice()).expect("a written value can be read");
    assert!(again == message, "a message is another one after its way back");
    Some(message)
}

/// The same for a request whose tenant the access layer reads.
fn in_tenant<M: Message + Default + PartialEq + TenantRequest>(bytes: &[u8]) -> Option<M> {
    let message: M = read(bytes)?;
    if let Ok(tenant) = message.tenant_named() {
        assert_eq!(Name::new(tenant.as_str()), Ok(tenant), "a tenant is a name");
    }
    Some(message)
}

fn request_id(text: &str) -> Result<(), Rejection> {
    api::request_id::parse(text).map(drop)
}

fn resource(text: &str) -> Conversion {
    api::resource::parse("resource", text).map(|_| Vec::new())
}

fn page(size: i32, token: &str, none: Vec<Command>) -> Conversion {
    ParsedPage::read(size, token, "list").map(|_| none)
}

fn list(request: &v1::ListRequest) -> Conversion {
    let selector = Selector::parse(&request.selector)?;
    let fleet = fleet::fleet();
    let matches = fleet.hosts.iter().filter(|(_, row)| selector.matches(&row.meta.labels));
    assert!(
        !selector.is_everything() || matches.count() == 2,
        "an empty selector matches everything"
    );
    page(request.page_size, &request.page_token, Vec::new())
}

fn upload(digest: &str, id: Option<&str>) -> Conversion {
    let bad = |field: &str| api::reason::bad_field(field, "it is none", "write one");
    digest.parse::<Digest>().map_err(|_| bad("digest"))?;
    let id = id.map(str::parse::<artifact::UploadId>).transpose();
    id.map(|_| Vec::new()).map_err(|_| bad("upload_id"))
}

fn create_token(request: v1::CreateTokenRequest) -> Conversion {
    let kind = convert::access::token_kind_from_proto(request.kind)?;
    Ok(vec![Command::CreateToken {
        id: fleet::name("fresh"),
        kind,
        secret_hash: "cd".repeat(32),
        expires_at: Timestamp(fleet::NOW_MS).plus_ms(request.ttl_ms),
        uses: request.uses,
    }])
}

fn agent(message: v1::AgentMessage) -> Conversion {
    let (tenant, host) = (fleet::name("acme"), fleet::name("edge-1"));
    let profile = |profile: Option<v1::HostProfile>| {
        convert::host::profile_from_proto(profile.unwrap_or_default()).map(Box::new)
    };
    let command = match message.message {
        Some(agent_message::Message::Hello(hello)) => {
            let (node, agent_key) = (NodeId(1), Digest([1; 32]));
            let profile = profile(hello.profile)?;
            Command::ConnectHost { tenant, host, node, agent_key, profile }
        }
        Some(agent_message::Message::Profile(new)) => {
            Command::ReportHost { tenant, host, profile: profile(Some(new))? }
        }
        Some(agent_message::Message::Reports(reports)) => {
            let items = convert::session::reports_from_proto(reports)?;
            let first = fleet::fleet().next_report(&tenant, &host);
            Command::ReportJobs { tenant, host, first, items }
        }
        _ => return Ok(Vec::new()),
    };
    Ok(vec![command])
}

fn enrol(request: &v1::EnrolRequest) -> Conversion {
    let bad = |field: &str| api::reason::bad_field(field, "it is none", "write one");
    let token: identity::JoinToken = request.token.parse().map_err(|_| bad("token"))?;
    let host = request.host.as_deref().map(Name::new).transpose().map_err(|_| bad("host"))?;
    request_id(&request.request_id)?;
    let id = Name::new(token.id()).map_err(|_| bad("token"))?;
    let (secret_hash, key) = (token.hash().to_string(), Digest([2; 32]));
    Ok(vec![Command::UseToken { id, secret_hash, host, key, machine: Default::default() }])
}

fn watch(request: &v1::WatchRequest) -> Conversion {
    for resource in &request.resources {
        api::resource::parse("resources", resource)?;
    }
    Ok(Vec::new())
}

fn logs(request: v1::ReadLogsRequest) -> Conversion {
    if let Some(search) = &request.search {
        api::log_search::LineFilter::of(search)?;
    }
    convert::job::key_from_proto("job", request.job).map(|_| Vec::new())
}
