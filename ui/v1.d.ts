export type Input<T> = T extends number ? number | string
  : T extends string | boolean | undefined ? T
  : T extends (infer Element)[] ? Input<Element>[]
  : string extends keyof T ? { [Key in keyof T]: Input<T[Key]> }
  : { [Field in keyof T]?: Input<T[Field]> | null };

export type Methods = {
  "Alerts/List": { request: ListAlertsRequest; response: ListAlertsResponse };
  "Alerts/Silence": { request: SilenceRequest; response: Outcome };
  "Apply/Apply": { request: ApplyRequest; response: ApplyResponse };
  "Apply/ApplyManifests": { request: ApplyManifestsRequest; response: ApplyResponse };
  "Artifacts/BeginUpload": { request: BeginUploadRequest; response: Upload };
  "Artifacts/Download": { request: DownloadRequest; stream: DownloadChunk };
  "Artifacts/FinishUpload": { request: FinishUploadRequest; response: FinishUploadResponse };
  "Artifacts/GetUpload": { request: GetUploadRequest; response: Upload };
  "Artifacts/Resolve": { request: ResolveImageRequest; response: ResolvedImage };
  "Artifacts/TestRegistry": { request: TestRegistryRequest; response: TestRegistryResponse };
  "Artifacts/WriteChunk": { request: WriteChunkRequest; response: WriteChunkResponse };
  "Audit/List": { request: ListAuditRequest; response: ListAuditResponse };
  "Backups/Forget": { request: BackupsRequest; response: BackupsRequested };
  "Backups/History": { request: BackupsRequest; response: BackupHistory };
  "Backups/List": { request: ListBackupsRequest; response: ListBackupsResponse };
  "Backups/ListRehearsals": { request: ListRehearsalsRequest; response: ListRehearsalsResponse };
  "Backups/RehearseBackup": { request: BackupsRequest; response: RehearsalsRequested };
  "Backups/Retire": { request: RetireRepositoryRequest; response: Outcome };
  "Backups/Run": { request: BackupsRequest; response: BackupsRequested };
  "Backups/Verify": { request: BackupsRequest; response: BackupsRequested };
  "Callers/CreateLink": { request: CreateLinkRequest; response: SignInLink };
  "Callers/Get": { request: GetCallerRequest; response: CallerInfo };
  "Callers/GetPermissions": { request: GetPermissionsRequest; response: Permissions };
  "Catalog/Download": { request: DownloadCatalogRequest; stream: CatalogChunk };
  "Catalog/Get": { request: GetCatalogRequest; response: CatalogPackage };
  "Catalog/GetSource": { request: GetSourceRequest; response: ExtensionSource };
  "Catalog/List": { request: ListCatalogRequest; response: ListCatalogResponse };
  "Catalog/SetSource": { request: SetSourceRequest; response: Outcome };
  "Catalog/Sync": { request: SyncCatalogRequest; response: ApplyResponse };
  "Clusters/Apply": { request: ApplyClusterRequest; response: Outcome };
  "Clusters/Delete": { request: DeleteRequest; response: Outcome };
  "Clusters/Get": { request: GetRequest; response: Cluster };
  "Clusters/List": { request: ListRequest; response: ListClustersResponse };
  "ControlPlane/Backup": { request: BackupRequest; stream: BackupChunk };
  "ControlPlane/GetStatus": { request: GetControlPlaneStatusRequest; response: ControlPlaneStatus };
  "ControlPlane/Promote": { request: PromoteNodeRequest; response: MembersChanged };
  "ControlPlane/RaiseRules": { request: RaiseRulesRequest; response: Outcome };
  "ControlPlane/Remove": { request: RemoveNodeRequest; response: MembersChanged };
  "ControlPlane/TransferLeader": { request: TransferLeaderRequest; response: MembersChanged };
  "ControlPlane/UploadBackup": { request: UploadBackupRequest; stream: UploadedBackup };
  "Databases/Drop": { request: TaskRequest; response: Outcome };
  "Databases/RotatePasswords": { request: TaskRequest; response: Outcome };
  "Deployments/AcceptBackup": { request: AcceptBackupRequest; response: Outcome };
  "Deployments/Apply": { request: ApplyDeploymentRequest; response: Outcome };
  "Deployments/Delete": { request: DeleteRequest; response: Outcome };
  "Deployments/Deploy": { request: DeployRequest; response: ApplyResponse };
  "Deployments/Get": { request: GetRequest; response: Deployment };
  "Deployments/GetComposeFiles": { request: GetComposeFilesRequest; response: ComposeFiles };
  "Deployments/List": { request: ListRequest; response: ListDeploymentsResponse };
  "Deployments/ListClusters": { request: ListDeploymentClustersRequest; response: ListDeploymentClustersResponse };
  "Deployments/PauseRollout": { request: PauseRolloutRequest; response: Outcome };
  "Deployments/Pin": { request: PinRequest; response: Outcome };
  "Deployments/Promote": { request: PromoteRequest; response: Outcome };
  "Deployments/Retry": { request: RetryDeploymentRequest; response: Outcome };
  "Deployments/Rollback": { request: RollbackDeploymentRequest; response: Outcome };
  "Deployments/Scale": { request: ScaleRequest; response: ApplyResponse };
  "Deployments/Unpin": { request: UnpinRequest; response: Outcome };
  "Enrol/Enrol": { request: EnrolRequest; response: EnrolResponse };
  "Enrol/GetAuthority": { request: GetAuthorityRequest; response: Authority };
  "Enrol/Renew": { request: RenewRequest; response: EnrolResponse };
  "Events/List": { request: ListEventsRequest; response: ListEventsResponse };
  "Exec/Forward": { request: PortForwardInput; stream: PortForwardOutput };
  "Exec/Run": { request: ExecInput; stream: ExecOutput };
  "Exec/Tunnel": { request: PortForwardInput; stream: PortForwardOutput };
  "Fleet/GetManifest": { request: FleetResourceRequest; response: ManifestFile };
  "Fleet/GetRollout": { request: FleetResourceRequest; response: RolloutReport };
  "Fleet/GetSummary": { request: FleetSummaryRequest; response: FleetSummary };
  "Fleet/List": { request: ListFleetRequest; response: ListFleetResponse };
  "Fleet/ListLabels": { request: ListFleetRequest; response: LabelCounts };
  "Fleet/ParseSelector": { request: ParseSelectorRequest; response: ParsedSelector };
  "Fleet/Watch": { request: FleetSummaryRequest; stream: FleetSummary };
  "GitSources/Approve": { request: ApproveCommitRequest; response: Outcome };
  "GitSources/GetPlan": { request: SourcePlanRequest; response: SourcePlan };
  "GitSources/GetStatus": { request: SourceRequest; response: SourceStatus };
  "GitSources/List": { request: ListSourcesRequest; response: ListSourcesResponse };
  "GitSources/PlanFiles": { request: PlanFilesRequest; response: SourcePlan };
  "GitSources/Sync": { request: SyncSourceRequest; response: Outcome };
  "History/GetRevision": { request: GetRevisionRequest; response: PastRevision };
  "History/ListChanges": { request: ListChangesRequest; response: ListChangesResponse };
  "Hosts/AcceptExposure": { request: AcceptExposureRequest; response: Outcome };
  "Hosts/Apply": { request: ApplyHostRequest; response: Outcome };
  "Hosts/Approve": { request: ApproveHostRequest; response: Outcome };
  "Hosts/Cordon": { request: CordonHostRequest; response: Outcome };
  "Hosts/DeclareLost": { request: DeclareHostLostRequest; response: Outcome };
  "Hosts/Delete": { request: DeleteRequest; response: Outcome };
  "Hosts/Distrust": { request: DistrustHostRequest; response: Outcome };
  "Hosts/Get": { request: GetRequest; response: Host };
  "Hosts/List": { request: ListRequest; response: ListHostsResponse };
  "Hosts/Replace": { request: ReplaceHostRequest; response: HostReplacement };
  "IdentityProviders/Delete": { request: DeleteRequest; response: Outcome };
  "IdentityProviders/Get": { request: GetRequest; response: IdentityProvider };
  "IdentityProviders/List": { request: ListRequest; response: ListIdentityProvidersResponse };
  "IdentityProviders/SetSecret": { request: SetProviderSecretRequest; response: Outcome };
  "Images/Delete": { request: DeleteRequest; response: Outcome };
  "Images/Get": { request: GetRequest; response: Image };
  "Images/List": { request: ListRequest; response: ListImagesResponse };
  "Images/ListPushed": { request: ListPushedRequest; response: PushedImages };
  "Images/Prune": { request: PruneRequest; response: PruneResponse };
  "Infrastructure/Allow": { request: AllowRequest; response: AllowResponse };
  "Infrastructure/GetTree": { request: PlaceTreeRequest; response: PlaceTree };
  "Infrastructure/ListDistributions": { request: ListDistributionsRequest; response: Distributions };
  "Infrastructure/RetryOperation": { request: RetryOperationRequest; response: Outcome };
  "Inspect/GetStatus": { request: GetNodeStatusRequest; response: NodeStatus };
  "Inspect/Inspect": { request: InspectRequest; response: InspectTree };
  "Jobs/Get": { request: GetRequest; response: Job };
  "Jobs/List": { request: ListJobsRequest; response: ListJobsResponse };
  "Jobs/Restart": { request: RestartJobRequest; response: Outcome };
  "Jobs/Retry": { request: RetryJobRequest; response: Outcome };
  "Logins/Approve": { request: ApproveLoginRequest; response: ApproveLoginResponse };
  "Logins/End": { request: EndLoginRequest; response: EndLoginResponse };
  "Logs/ListLastLines": { request: ListLastLinesRequest; response: LastLinesList };
  "Logs/ListPods": { request: ListPodsRequest; response: PodList };
  "Logs/Read": { request: ReadLogsRequest; stream: LogsChunk };
  "Logs/ReadFailures": { request: ReadFailuresRequest; response: ReleaseFailures };
  "Logs/ReadLines": { request: ReadLinesRequest; stream: LogLines };
  "Nodes/List": { request: ListRequest; response: ListNodesResponse };
  "Notifiers/Test": { request: TestNotifierRequest; response: TestNotifierResponse };
  "Objects/Delete": { request: DeleteRequest; response: Outcome };
  "Objects/Get": { request: GetRequest; response: Object };
  "Objects/List": { request: ListObjectsRequest; response: ListObjectsResponse };
  "Packages/Apply": { request: ApplyPackageRequest; response: Outcome };
  "Packages/Delete": { request: DeleteRequest; response: Outcome };
  "Packages/Get": { request: GetRequest; response: Package };
  "Packages/List": { request: ListRequest; response: ListPackagesResponse };
  "Programs/Get": { request: GetProgramsRequest; response: HostPrograms };
  "Programs/GetInstallLine": { request: InstallLineRequest; response: InstallLine };
  "Programs/Set": { request: SetProgramsRequest; response: Outcome };
  "Releases/Certify": { request: DecideReleaseRequest; response: Outcome };
  "Releases/Get": { request: GetRequest; response: Release };
  "Releases/GetRun": { request: GetRunRequest; response: Run };
  "Releases/IssueToken": { request: IssueTokenRequest; response: CreateTokenResponse };
  "Releases/List": { request: ListReleasesRequest; response: ListReleasesResponse };
  "Releases/ReadFile": { request: ReadRunFileRequest; stream: DownloadChunk };
  "Releases/Retire": { request: DecideReleaseRequest; response: Outcome };
  "Releases/Retry": { request: RetryValidationRequest; response: Outcome };
  "Releases/Revoke": { request: DecideReleaseRequest; response: Outcome };
  "Releases/Submit": { request: SubmitReleaseRequest; response: Outcome };
  "RoleBindings/Apply": { request: ApplyRoleBindingRequest; response: Outcome };
  "RoleBindings/Delete": { request: DeleteRequest; response: Outcome };
  "RoleBindings/Get": { request: GetRequest; response: RoleBinding };
  "RoleBindings/Grant": { request: ApplyRoleBindingRequest; response: Outcome };
  "RoleBindings/List": { request: ListRequest; response: ListRoleBindingsResponse };
  "Routes/Resolve": { request: ResolveRouteRequest; response: ResolvedRoute };
  "Secrets/GetPublicKey": { request: GetPublicKeyRequest; response: GetPublicKeyResponse };
  "Secrets/RotateKeys": { request: RotateKeysRequest; response: RotateKeysResponse };
  "Secrets/Set": { request: SetSecretRequest; response: Outcome };
  "Tasks/Cancel": { request: TaskRequest; response: Outcome };
  "Tasks/ListResults": { request: ListTaskResultsRequest; response: ListTaskResultsResponse };
  "Tasks/ListTargets": { request: ListTaskTargetsRequest; response: ListTaskTargetsResponse };
  "Tasks/ReadOutput": { request: ReadTaskOutputRequest; stream: LogsChunk };
  "Tasks/RepeatMigrations": { request: RepeatMigrationsRequest; response: Outcome };
  "Tasks/Retry": { request: TaskRequest; response: Outcome };
  "Tasks/SendInput": { request: TaskInput; response: Outcome };
  "Tenants/Apply": { request: ApplyTenantRequest; response: Outcome };
  "Tenants/Delete": { request: DeleteRequest; response: Outcome };
  "Tenants/Get": { request: GetRequest; response: Tenant };
  "Tenants/List": { request: ListRequest; response: ListTenantsResponse };
  "Tokens/Confirm": { request: ConfirmTokensRequest; response: Outcome };
  "Tokens/Create": { request: CreateTokenRequest; response: CreateTokenResponse };
  "Tokens/List": { request: ListRequest; response: ListTokensResponse };
  "Tokens/Revoke": { request: DeleteRequest; response: Outcome };
  "Tokens/RevokePerson": { request: RevokePersonRequest; response: RevokePersonResponse };
  "Usage/GetHistory": { request: UsageHistoryRequest; response: UsageHistory };
  "Validations/Download": { request: DownloadArtifactRequest; stream: DownloadChunk };
  "Validations/Next": { request: NextValidationRequest; response: ValidationTask };
  "Validations/Report": { request: ReportRunRequest; response: Run };
  "Validations/Upload": { request: UploadRunFileRequest; response: Outcome };
  "Validations/Wait": { request: NextValidationRequest; stream: ValidationTask };
  "Volumes/AcceptLoss": { request: AcceptLossRequest; response: Outcome };
  "Volumes/Delete": { request: DeleteVolumeRequest; response: Outcome };
  "Volumes/Download": { request: DownloadVolumeRequest; stream: VolumeChunk };
  "Volumes/ImportDocker": { request: ImportDockerRequest; stream: DockerImport };
  "Volumes/List": { request: ListVolumesRequest; response: ListVolumesResponse };
  "Volumes/Restore": { request: RestoreVolumesRequest; response: VolumesRestore };
  "Volumes/Review": { request: ReviewDataRequest; response: DataReview };
  "Volumes/TakeShipped": { request: TakeShippedRequest; response: TakeShippedResponse };
  "Volumes/Upload": { request: UploadVolumeRequest; response: Outcome };
  "Volumes/Use": { request: UseVolumeRequest; response: Outcome };
  "Watch/Watch": { request: WatchRequest; stream: WatchEvent };
};

export type AcceptBackupRequest = {
  resource: string;
  validate_only: boolean;
  request_id: string;
};

export type AcceptExposureRequest = {
  resource: string;
  validate_only: boolean;
  request_id: string;
};

export type AcceptLossRequest = {
  resource: string;
  host: string;
  validate_only: boolean;
  request_id: string;
  at_revision: number;
};

export type AffectedDeployments = {
  deployments: string[];
};

export type AgentToken = {
  tenant: string;
  approval: boolean;
  cluster_per_host: boolean;
  host?: string;
  for_image?: boolean;
};

export type Alert = {
  key: string;
  state?: AlertState;
  problem?: Problem;
  resolved_at?: string;
  silenced_cases: number;
  silenced_by: string[];
  deliveries: AlertDelivery[];
  note: string;
  incidents: AlertIncident[];
  open_incidents: number;
  case_names: string[];
};

export type AlertDelivery = {
  notifier: string;
  state?: AlertState;
  delivered: boolean;
  announced_at?: string;
  cases: number;
};

export type AlertIncident = {
  id: string;
  state?: AlertState;
  severity: string;
  title: string;
  since?: string;
  resolved_at?: string;
  cases: number;
  names: string[];
  notifiers: string[];
};

export type AlertState = "firing" | "pending" | "silenced" | "resolved";

export type AllowRequest = {
  tenant: string;
  allow: string[];
  hosts: string[];
  selector: { [key: string]: string };
  deployment: string;
  all: boolean;
  validate_only: boolean;
  request_id: string;
};

export type AllowResponse = {
  config: string;
  operation: string;
  hosts: number;
  locked_hosts: string[];
};

export type ApiToken = {
  name: string;
};

export type Application = {
  name: string;
  version: string;
  driver?: DriverKind;
  num_partitions: number;
  artifacts: { [key: string]: string };
  limits?: Resources;
  on_disconnect?: OnDisconnect;
  stop_grace_ms: number;
  env: { [key: string]: Value };
  zones: string[];
  ports: { [key: string]: number };
  startup_probe?: Probe;
  readiness_probe?: Probe;
  liveness_probe?: Probe;
  stateless: boolean;
  every_host: boolean;
  process?: Process;
  idle_probe?: Probe;
  max_defer_ms?: number;
};

export type ApplicationSettings = {
  on_disconnect?: OnDisconnect;
  ports: { [key: string]: number };
  volumes: Volume[];
  devices: string[];
  command?: string;
  args: string[];
  user?: string;
  working_dir?: string;
  values: string[];
  set: { [key: string]: string };
  namespace?: string;
  correct_drift: boolean;
  startup_probe?: Probe;
  readiness_probe?: Probe;
  liveness_probe?: Probe;
  init?: boolean;
  cap_add: string[];
  groups: string[];
  privileged: boolean;
  tmpfs: { [key: string]: number };
  shm_size_bytes: number;
  read_only_root: boolean;
  chart?: Chart;
  stop_after_ms?: number;
  tmpfs_options: { [key: string]: string };
  idle_probe?: Probe;
  max_defer_ms?: number;
  publish: { [key: string]: PublishedPort };
  failover_without_data?: boolean;
  network: string;
  address?: string;
};

export type ApplyClusterRequest = {
  cluster?: ClusterDraft;
  validate_only: boolean;
  request_id: string;
  allow_removal: RemovalKind[];
};

export type ApplyDeploymentRequest = {
  deployment?: DeploymentDraft;
  validate_only: boolean;
  request_id: string;
  allow_removal: RemovalKind[];
};

export type ApplyHostRequest = {
  host?: HostDraft;
  validate_only: boolean;
  request_id: string;
};

export type ApplyManifestsRequest = {
  tenant: string;
  files: ManifestFile[];
  data: string;
  mode?: ApplyMode;
  validate_only: boolean;
  request_id: string;
  at_revision: number;
  images: ManifestImage[];
  icons: { [key: string]: string };
  reason: string;
  now: boolean;
  sheet: string;
  sheet_part: number;
  content_versions: { [key: string]: string };
  allow_removal: RemovalKind[];
  rehearse: boolean;
};

export type ApplyMode = "merge" | "patch" | "patch_or_create";

export type ApplyPackageRequest = {
  package?: PackageDraft;
  validate_only: boolean;
  request_id: string;
};

export type ApplyRequest = {
  documents: Document[];
  validate_only: boolean;
  request_id: string;
  at_revision: number;
  allow_removal: RemovalKind[];
};

export type ApplyResponse = {
  outcomes: Outcome[];
  revision: number;
  forecast?: Forecast;
  warnings: Warning[];
  images: { [key: string]: string };
  required: RequiredDeployment[];
  paths: PathOutcome[];
  secret_variables: string[];
  sheet_parts: number;
  reports: DeployReport[];
  affected?: AffectedDeployments;
  canary?: ClusterNames;
  compose_files?: ComposeFilesChange;
  rehearsed?: RehearsalsRequested;
  chart?: Application;
  site_values: { [key: string]: Value };
};

export type ApplyRoleBindingRequest = {
  role_binding?: RoleBindingDraft;
  validate_only: boolean;
  request_id: string;
};

export type ApplyTenantRequest = {
  tenant?: TenantDraft;
  validate_only: boolean;
  request_id: string;
};

export type ApproveCommitRequest = {
  resource: string;
  commit: string;
  plan_id: string;
  keep: boolean;
  validate_only: boolean;
  request_id: string;
};

export type ApproveHostRequest = {
  resource: string;
  validate_only: boolean;
  request_id: string;
  as_host?: string;
  site?: string;
};

export type ApproveLoginRequest = {
  code: string;
};

export type ApproveLoginResponse = {
  expires_at?: string;
};

export type AuditOutcome = "done" | "rejected" | "denied";

export type AuditRecord = {
  id: string;
  time?: string;
  revision: number;
  caller: string;
  action: string;
  resource: string;
  tenant: string;
  outcome?: AuditOutcome;
  reason: string;
  details: { [key: string]: string };
  count: number;
  node: number;
};

export type Authority = {
  ca_pem: string;
  cluster_id: string;
  version: string;
};

export type AwaitedChange = {
  revision: number;
  goal?: WaitGoal;
  cluster: string;
  with_data: boolean;
};

export type BackedUpVolume = {
  name: string;
  size_bytes: number;
  revision: number;
  owner_uid: string;
  superseded: number;
};

export type BackupChunk = {
  data: string;
  revision: number;
};

export type BackupDump = {
  application: string;
  dump: string[];
  load: string[];
  without_files: boolean;
  pod: string;
};

export type BackupEntry = {
  deployment: string;
  cluster: string;
  host: string;
  policy: string;
  state?: BackupEntryState;
  newest?: VolumeBackup;
  held: boolean;
  failure?: BackupFailure;
  verification?: BackupVerification;
  running: boolean;
  verifying: boolean;
  connected: boolean;
  next_at?: string;
  warning: string;
  suggestion: string;
};

export type BackupEntryState = "ok" | "pending" | "failing" | "overdue" | "kept";

export type BackupFailure = {
  cause?: BackupFailureCause;
  detail: string;
  text: string;
  remedy: string;
};

export type BackupFailureCause = "other" | "no_restic" | "secret" | "not_allowed" | "unreachable" | "untrusted" | "denied" | "wrong_password" | "no_repository" | "repository_full" | "locked" | "damaged" | "not_found" | "no_space" | "pause_too_long" | "cannot_pause" | "interrupted" | "not_running" | "command" | "in_use" | "not_empty" | "no_volumes" | "volume_missing" | "disk" | "retention" | "over_limit" | "host_folder";

export type BackupHistory = {
  backups: VolumeBackup[];
  cluster: string;
  warning?: string;
};

export type BackupMode = "pause" | "live" | "dump";

export type BackupPolicySpec = {
  deployments: string[];
  repository: string;
  password: string;
  credentials?: string;
  schedule: string;
  time_zone: string;
  retention: string;
  rate: string;
  live: string[];
  dumps: { [key: string]: BackupDump };
  format?: number;
  before_update?: BeforeUpdate;
  saved_host_paths: string[];
  omitted_host_paths: string[];
  shared_login: boolean;
  rehearse?: string;
  checks: { [key: string]: RehearsalCheck };
};

export type BackupRequest = {
};

export type BackupVerification = {
  request: number;
  id: string;
  failure?: BackupFailure;
  time?: string;
};

export type BackupsRequest = {
  resource: string;
  cluster: string;
  host: string;
  id: string;
};

export type BackupsRequested = {
  items: BackupsRequestedItem[];
  revision: number;
};

export type BackupsRequestedItem = {
  cluster: string;
  host: string;
  rejection?: Rejection;
};

export type BeforeUpdate = "optional" | "required" | "never";

export type BeginUploadRequest = {
  tenant: string;
  digest: string;
  size_bytes: number;
};

export type CallerInfo = {
  name: string;
  roles: Role[];
  methods: string[];
  tenants: string[];
  provider: string;
  subject: string;
  limits: RoleLimit[];
  limited_methods: string[];
};

export type CatalogChunk = {
  data: string;
  size_bytes: number;
};

export type CatalogEntry = {
  display_name: string;
  description: string;
  icon: string;
  single: boolean;
  hidden: boolean;
  profiles: Profile[];
  default_profile?: string;
};

export type CatalogItem = {
  name: string;
  display_name: string;
  description: string;
  icon: string;
  extension: boolean;
  versions: string[];
  profiles: string[];
  deployments: { [key: string]: string };
};

export type CatalogPackage = {
  item: CatalogItem;
  package: Package;
  commands: { [key: string]: string };
};

export type Certification = "open" | "certified" | "revoked";

export type Certifiers = "both" | "owner" | "subscriber";

export type Chart = {
  values: string[];
  set: { [key: string]: string };
  secrets: { [key: string]: SecretRef };
  release: string;
  namespace_labels: { [key: string]: string };
  namespace_annotations: { [key: string]: string };
  timeout_ms: number;
  ignored_resources: IgnoredResource[];
  skip_crds: boolean;
  images: string[];
};

export type ChartEnding = {
  keep: boolean;
  suspend: boolean;
  skip_hooks: boolean;
  delete_claims: boolean;
};

export type Cluster = {
  meta: Meta;
  spec: ClusterSpec;
  status?: Status;
  health: Health;
  health_text: string;
  inherited: { [key: string]: InheritedLabel };
  names: SiteName[];
  addresses: SiteAddress[];
};

export type ClusterDraft = {
  resource: string;
  labels: { [key: string]: string };
  annotations: { [key: string]: string };
  if_revision?: number;
  spec?: ClusterSpec;
};

export type ClusterGroup = {
  name: string;
  selector: string;
  cells: string;
  counts: { [key: string]: number };
  names: string[];
};

export type ClusterNames = string[];

export type ClusterOverride = {
  targets?: Targets;
  overrides: { [key: string]: Override };
  profile?: string;
  parameters: { [key: string]: Value };
};

export type ClusterSpec = {
  environment?: string;
  members: string[];
  peers: boolean;
};

export type CommitState = "rejected" | "waiting" | "updating" | "running" | "held" | "superseded";

export type Component = {
  kind: string;
  name: string;
  detail: string;
};

export type ComposeFiles = {
  origin?: ComposeFilesOrigin;
  source: string;
  id: string;
  files: { [key: string]: string };
  compose_files: string[];
  profiles: string[];
  hidden_files: string[];
  shipped_paths: string[];
  variables: string[];
  diffs: FileDiff[];
  is_outdated: boolean;
  failure?: string;
};

export type ComposeFilesChange = {
  changed: boolean;
  diffs: FileDiff[];
};

export type ComposeFilesOrigin = "kept" | "unknown" | "git";

export type ComposeProject = {
  folder: string;
  files: { [key: string]: string };
  binary_files: { [key: string]: string };
  withheld_files: { [key: string]: number };
  paths: { [key: string]: MountedPath };
  variables: { [key: string]: string };
  compose_files: string[];
  env_files: string[];
  profiles: string[];
  ship: string[];
  volume: string[];
  secret_variables: string[];
  plain_variables: string[];
  host_selector: { [key: string]: string };
  project_directory: string;
  pull: boolean;
  edits: string;
  with_diff: boolean;
  is_whole: boolean;
  edit_trace: { [key: string]: number };
  values: { [key: string]: Value };
};

export type Condition = {
  kind: string;
  holds: boolean;
  reason: string;
  message: string;
  since?: string;
};

export type ConfirmTokensRequest = {
  validate_only: boolean;
  request_id: string;
};

export type Contact = {
  state?: ContactState;
  node?: number;
  session: number;
  since?: string;
};

export type ContactState = "NEVER" | "CONNECTED" | "LOST";

export type ControlNode = {
  meta: Meta;
  id: number;
  peer_addr: string;
  client_addr: string;
  rules_max: number;
  alive: boolean;
};

export type ControlPlaneStatus = {
  cluster_id: string;
  leader?: number;
  term: number;
  revision: number;
  rules: number;
  members: Member[];
  answered_by: number;
  quorum: Quorum;
  leaving: number[];
  history_since?: string;
  history_revision: number;
  problems: Problem[];
  lease_ms: number;
  lost_after_ms: number;
};

export type CordonHostRequest = {
  resource: string;
  cordoned: boolean;
  validate_only: boolean;
  request_id: string;
  drain: boolean;
  at_revision: number;
  without_data: boolean;
};

export type Counts = {
  total: number;
  running: number;
  pending: number;
  unknown: number;
  failed: number;
  running_earlier?: number;
};

export type CreateLinkRequest = {
};

export type CreateTokenRequest = {
  kind?: TokenKind;
  ttl_ms: number;
  uses: number;
};

export type CreateTokenResponse = {
  token: string;
  resource: string;
  expires_at: string;
};

export type Current = {
  phase?: Phase;
  spec_revision: number;
  image: string;
  order: number;
  since?: string;
  restarts: number;
  settled: boolean;
  data_left_behind: boolean;
  error?: JobError;
  number?: ReportNumber;
  next_retry_at?: string;
  still_ready: boolean;
  completed: boolean;
  download?: Download;
};

export type DataFate = "deleted" | "left_behind" | "unmounted" | "unused";

export type DataLoss = {
  fate?: DataFate;
  summary: string;
  effect: string;
  items: LostData[];
  total: number;
};

export type DataReview = {
  without_backup: DataReviewFinding[];
  unused: DataReviewFinding[];
  networks: DataReviewFinding[];
  root: DataReviewFinding[];
};

export type DataReviewFinding = {
  text: string;
  remedy: string;
  size_bytes?: number;
};

export type DatabaseAdmin = {
  secret: string;
  key: string;
  user: string;
};

export type DatabaseRef = {
  name: string;
  field: string;
};

export type DatabaseServer = {
  deployment: string;
  application: string;
  port: string;
  address: string;
};

export type DatabaseSpec = {
  targets: Targets;
  server: DatabaseServer;
  admin: DatabaseAdmin;
  database: string;
  schema: string;
  owner: string;
  user: string;
  passwords: string;
  tls: string;
  ca: string;
  extensions: string[];
};

export type DecideReleaseRequest = {
  resource: string;
  reason: string;
  overrides: boolean;
  validate_only: boolean;
  request_id: string;
};

export type DeclareHostLostRequest = {
  resource: string;
  lost: boolean;
  validate_only: boolean;
  request_id: string;
  at_revision: number;
};

export type DeleteRequest = {
  resource: string;
  force: boolean;
  validate_only: boolean;
  request_id: string;
  volumes: boolean;
  keep_releases: boolean;
  at_revision: number;
  allow_removal: RemovalKind[];
};

export type DeleteVolumeRequest = {
  resource: string;
  host: string;
  validate_only: boolean;
  request_id: string;
  at_revision: number;
};

export type Deletion = {
  requested_at?: string;
  waiting_on: string[];
  force: boolean;
  keep_releases: boolean;
};

export type DeltaRequest = {
  bases: string[];
  digest: string;
  offset: number;
  formats: number[];
};

export type DeployLoss = {
  kind?: LossKind;
  names: string[];
  total: number;
  text: string;
  consent?: RemovalKind;
};

export type DeployReport = {
  resource: string;
  files: ProjectFile[];
  profiles: string[];
  disabled_profiles: string[];
  losses: DeployLoss[];
};

export type DeployRequest = {
  tenant: string;
  name: string;
  image?: string;
  descriptor?: Image;
  package?: string;
  app: string;
  targets?: Targets;
  partitions?: number;
  env: { [key: string]: Value };
  cpu_millis?: number;
  memory_bytes?: number;
  max_unavailable?: number;
  settings?: ApplicationSettings;
  unset: string[];
  validate_only: boolean;
  request_id: string;
  at_revision: number;
  follows_certified?: boolean;
  profile?: string;
  parameters: { [key: string]: Value };
  reason: string;
  now: boolean;
  compose?: ComposeProject;
  data: string;
  stopped: boolean;
  keep_version?: boolean;
  canary?: Targets;
  allow_removal: RemovalKind[];
  chart_only: boolean;
  rehearses_updates?: boolean;
  rehearse: boolean;
};

export type Deployment = {
  meta: Meta;
  spec: DeploymentSpec;
  revisions: DeploymentRevision[];
  in_progress: boolean;
  targetless_since?: string;
  state?: DeploymentState;
  counts?: Counts;
  status: Status;
  conditions: Condition[];
  workload_revision: number;
  rollout?: Rollout;
  history?: ProductHistory;
  requires: { [key: string]: string };
  automatic: boolean;
  required_by: string[];
  note?: GenerationNote;
  progress?: DeploymentProgress;
  shown_state?: string;
  inherited_failover: string[];
  pins: SitePin[];
  inherited_root: string[];
};

export type DeploymentCluster = {
  resource: string;
  targeted: boolean;
  num_partitions: { [key: string]: number };
  state?: DeploymentState;
  counts?: Counts;
  status?: Status;
  runs: number;
  awaited: boolean;
  generation: number;
  wave: number;
  waiting: string;
  waits_until?: string;
  slow: boolean;
  images?: ImageTransfer;
  pin?: SitePin;
};

export type DeploymentDraft = {
  resource: string;
  labels: { [key: string]: string };
  annotations: { [key: string]: string };
  if_revision?: number;
  spec?: DeploymentSpec;
};

export type DeploymentProgress = {
  done: boolean;
  absent: string[];
  absent_total: number;
  behind: { [key: string]: string };
  behind_total: number;
  waiting: string;
  restarting: boolean;
  restart_failure: string;
  downloads: { [key: string]: Download };
  downloads_total: number;
  in_steps?: boolean;
  leaving?: string;
  verdict?: Verdict;
  data_warning?: string;
  probation?: string;
  has_copy?: boolean;
  rehearsing?: string;
  rehearsal_failed?: boolean;
};

export type DeploymentRevision = {
  generation: number;
  at?: string;
  spec?: DeploymentSpec;
  note?: GenerationNote;
};

export type DeploymentSpec = {
  package: string;
  version: string;
  profile?: string;
  overrides: { [key: string]: Override };
  targets: Targets;
  strategy: Strategy;
  on_clusters: ClusterOverride[];
  stopped: boolean;
  restarts: number;
  restarts_of: { [key: string]: number };
  follows_certified: boolean;
  parameters: { [key: string]: Value };
  stopped_on: { [key: string]: boolean };
};

export type DeploymentState = "UNKNOWN" | "RUNNING" | "DOWN" | "INTERNAL_ERROR" | "DEPLOYING" | "UPDATING" | "TERMINATING" | "ERROR" | "NO_TARGET_CLUSTERS" | "STOPPED";

export type DiskUsage = {
  used_kib: number;
  available_kib: number;
  percent: number;
  inodes_percent?: number;
};

export type Distribution = {
  version: string;
  digest: string;
  hosts: number;
};

export type Distributions = {
  distributions: Distribution[];
};

export type DistrustHostRequest = {
  resource: string;
  reason: string;
  validate_only: boolean;
  request_id: string;
  at_revision: number;
};

export type Dns = {
  servers: string[];
  search: string[];
  options: string[];
};

export type DockerImport = {
  copied_bytes: number;
  done: boolean;
  host: string;
  mounts: DockerMount[];
  warnings: string[];
  copied: boolean;
};

export type DockerMount = {
  service: string;
  path: string;
  source: string;
  fate?: DockerMountFate;
  volume: string;
  size_bytes: number;
  note: string;
};

export type DockerMountFate = "copied" | "in_place" | "shipped" | "left_out" | "missing";

export type DockerTask = {
  project: string;
  replace: boolean;
  validate_only: boolean;
  mounts: DockerTaskMount[];
};

export type DockerTaskMount = {
  application: string;
  replica: number;
  path: string;
  volume: string;
  sub_path: string;
  content: string;
  host_path: string;
};

export type Document = {
  tenant?: TenantDraft;
  host?: HostDraft;
  cluster?: ClusterDraft;
  package?: PackageDraft;
  deployment?: DeploymentDraft;
  role_binding?: RoleBindingDraft;
  object?: ObjectDraft;
  identity_provider?: IdentityProviderDraft;
};

export type Download = {
  received_bytes: number;
  total_bytes: number;
  bytes_per_second: number;
  text: string;
};

export type DownloadArtifactRequest = {
  resource: string;
  digest: string;
  offset: number;
};

export type DownloadCatalogRequest = {
  tenant: string;
  package: string;
  images: { [key: string]: string };
};

export type DownloadChunk = {
  offset: number;
  data: string;
  size_bytes: number;
  is_selection: boolean;
  is_deflated: boolean;
  is_continued: boolean;
  delta_digest: string;
  no_delta?: NoDelta;
};

export type DownloadRequest = {
  tenant: string;
  digest: string;
  offset: number;
  size_bytes_max: number;
  selection?: ImageSelection;
  delta?: DeltaRequest;
};

export type DownloadVolumeRequest = {
  resource: string;
  host: string;
};

export type Drift = {
  resource: string;
  by: string;
  time?: string;
  deleted: boolean;
  changes: FieldChange[];
};

export type DriverKind = "exec" | "wasm" | "container" | "helm";

export type EarlierSpec = {
  revision: number;
  generation: number;
  spec?: DeploymentSpec;
};

export type EndLoginRequest = {
};

export type EndLoginResponse = {
};

export type EnrolKind = "node" | "agent" | "operator";

export type EnrolRequest = {
  token: string;
  csr_pem: string;
  kind?: EnrolKind;
  host?: string;
  server_names: string[];
  request_id: string;
  rules_max: number;
  serial: string;
  uuid: string;
};

export type EnrolResponse = {
  cert_pem: string;
  ca_pem: string;
  cluster_id: string;
  peers: Peer[];
  node_id?: number;
  tenant?: string;
  feature_level: number;
};

export type Event = {
  revision: number;
  time: string;
  caller: string;
  resource: string;
  event: string;
  changes: FieldChange[];
  shown_event?: string;
};

export type ExecCheck = {
  command: string[];
};

export type ExecInput = {
  job?: JobKey;
  host?: string;
  command: string[];
  terminal?: TerminalSize;
  data: string;
  end: boolean;
  user: string;
  volume_task?: VolumeTask;
  input_of: string;
  forward?: PortForwardTarget;
  pod?: PodContainer;
  lists_pods: boolean;
};

export type ExecOutput = {
  stream?: LogStream;
  data: string;
  exit_code?: number;
  id: number;
  rejection?: Rejection;
  volume_sizes: { [key: string]: number };
  archive_digest: string;
  opened: boolean;
  end: boolean;
  written: boolean;
  docker_import?: DockerImport;
  backup_history?: BackupHistory;
  pods?: PodList;
};

export type ExecRecord = {
  at?: string;
  by: string;
  host: string;
  command: string;
};

export type ExtensionSource = {
  tenant: string;
  packages: string[];
};

export type Facts = {
  arch: string;
  os: string;
  kernel: string;
  cpu_model: string;
  cpu_count: number;
  memory_bytes: number;
  hostname: string;
  boot_id: string;
  agent_version: string;
  components: Component[];
};

export type FieldChange = {
  field: string;
  before?: string;
  after?: string;
  shown_field?: string;
};

export type FileDiff = {
  path: string;
  text: string;
};

export type FileOptions = {
  executable: boolean;
  template: boolean;
};

export type FileRole = "compose" | "override" | "include" | "extends" | "variables" | "env_file" | "label_file" | "secret";

export type FinishUploadRequest = {
  tenant: string;
  upload_id: string;
  digest: string;
  request_id: string;
};

export type FinishUploadResponse = {
  image?: Image;
  warnings: ImageWarning[];
};

export type FleetResourceRequest = {
  resource: string;
};

export type FleetRow = {
  resource: string;
  name: string;
  health: Health;
  state: string;
  detail: string;
  since: string;
  labels: { [key: string]: string };
  deployment?: string;
  cluster?: string;
  host?: string;
  version?: string;
  ready?: number;
  total?: number;
  usage?: UsageFigures;
  restarts?: number;
  last_failure?: JobFailure;
  running: { [key: string]: number };
  shown_detail?: string;
};

export type FleetSummary = {
  revision: number;
  time: string;
  clusters: { [key: string]: number };
  hosts: number;
  hosts_connected: number;
  deployments: number;
  jobs: Counts;
  problems: Problem[];
  problems_total: number;
  updates: UpdateProgress[];
  group_by: string;
  group_keys: string[];
  groups: ClusterGroup[];
  kinds: string[];
};

export type FleetSummaryRequest = {
  tenant: string;
  group_by?: string;
};

export type Forecast = {
  clusters: string[];
  clusters_total: number;
  starts: number;
  stops: number;
  restarts: number;
  moves: number;
  jobs: JobForecast[];
  stays: number;
  troubles: ForecastTrouble[];
  checked: number;
  unreachable: number;
  waves: number[];
  production: number;
  versions: VersionChange[];
  versions_total: number;
  losses: DataLoss[];
  names_losses: boolean;
};

export type ForecastTrouble = {
  text: string;
  jobs: number;
  clusters: string[];
  clusters_total: number;
};

export type Gate = "all" | "any";

export type Generation = {
  generation: number;
  package: string;
  note?: GenerationNote;
  result: string;
  changes: FieldChange[];
  summary?: string;
};

export type GenerationNote = {
  by: string;
  at: string;
  reason: string;
  ran_at?: string;
  failure: string;
  shown_failure?: string;
};

export type GetAuthorityRequest = {
  lasting: boolean;
};

export type GetCallerRequest = {
  tenant: string;
};

export type GetCatalogRequest = {
  tenant: string;
  package: string;
};

export type GetComposeFilesRequest = {
  resource: string;
  generation: number;
};

export type GetControlPlaneStatusRequest = {
};

export type GetNodeStatusRequest = {
};

export type GetPermissionsRequest = {
  tenant: string;
  name: string;
};

export type GetProgramsRequest = {
};

export type GetPublicKeyRequest = {
  tenant: string;
};

export type GetPublicKeyResponse = {
  recipient: string;
};

export type GetRequest = {
  resource: string;
  stale: boolean;
  at_least: number;
  at: string;
  change?: AwaitedChange;
};

export type GetRevisionRequest = {
  at: string;
};

export type GetRunRequest = {
  tenant: string;
  resource: string;
  cases: boolean;
};

export type GetSourceRequest = {
};

export type GetUploadRequest = {
  tenant: string;
  digest: string;
};

export type GitSourceSpec = {
  url: string;
  ref: string;
  path: string;
  credentials?: string;
  roles: Role[];
  removal_limit: number;
  interval_ms: number;
  paused: boolean;
  ca: string;
  webhook_secret?: string;
};

export type Health = "failing" | "lost" | "degraded" | "updating" | "idle" | "healthy";

export type HeldUpdate = {
  spec_revision: number;
  text: string;
};

export type Host = {
  meta: Meta;
  site?: string;
  zone?: string;
  state?: HostState;
  cordoned: boolean;
  declared_lost: boolean;
  contact: Contact;
  capacity: Resources;
  drivers: DriverKind[];
  fenced: boolean;
  facts: Facts;
  status: Status;
  replaceable: boolean;
  capacity_revision: number;
  agent_key?: string;
  used: Resources;
  jobs: number;
  draining: boolean;
  agent_feature_level: number;
  addresses: string[];
  ports?: PortRange;
  paths: string[];
  privileges?: Privileges;
  inherited: { [key: string]: InheritedLabel };
  runs: HostRun[];
  facts_stale: boolean;
  metered: boolean;
  readmission?: Readmission;
  newer_jobs: NewerJob[];
  drains_with_data: boolean;
  moves: HostMove[];
};

export type HostAction = "reboot" | "update" | "upgrade" | "install_kubernetes" | "upgrade_kubernetes" | "remove_kubernetes" | "configure";

export type HostConfigSpec = {
  hosts: string[];
  selector: { [key: string]: string };
  all: boolean;
  allow: string[];
  settings: { [key: string]: string };
  files: { [key: string]: HostFile };
  reload: string;
  reboot: boolean;
  parallel: number;
  soak: string;
  now: boolean;
};

export type HostDraft = {
  resource: string;
  labels: { [key: string]: string };
  annotations: { [key: string]: string };
  if_revision?: number;
  site?: string;
  zone?: string;
};

export type HostFile = {
  text: string;
  mode: string;
  owner: string;
};

export type HostMove = {
  deployment: string;
  to: string;
  text: string;
  copied_bytes: number;
  total_bytes: number;
  stuck: boolean;
  failed: boolean;
};

export type HostProgram = {
  architecture: string;
  version: string;
  image: string;
};

export type HostPrograms = {
  programs: HostProgram[];
  warnings: string[];
};

export type HostReplacement = {
  outcome?: Outcome;
  volumes: ReplacedVolume[];
  host_paths: string[];
  allow: string[];
  keeps_name?: boolean;
  import_command?: string;
  agent_command?: string;
  kubernetes_command?: string;
};

export type HostRun = {
  operation: string;
  host: string;
  action?: HostAction;
  image: string;
  state: HostRunState;
  since: string;
  id: number;
  text: string;
};

export type HostRunState = "WAITING" | "RUNNING" | "SUCCEEDED" | "FAILED" | "SKIPPED";

export type HostState = "REGISTERED" | "ONBOARDED" | "UNTRUSTED";

export type HttpGet = {
  path: string;
  port: string;
};

export type IdentityProvider = {
  meta: Meta;
  spec: IdentityProviderSpec;
  has_secret: boolean;
  problem: string;
  redirect_url: string;
};

export type IdentityProviderDraft = {
  resource: string;
  labels: { [key: string]: string };
  annotations: { [key: string]: string };
  if_revision?: number;
  spec?: IdentityProviderSpec;
};

export type IdentityProviderSpec = {
  issuer: string;
  client_id: string;
  console_url: string;
  audience: string;
  scopes: string[];
  display_name: string;
  ca: string;
};

export type IgnoredResource = {
  kind: string;
  name: string;
  namespace: string;
};

export type Image = {
  meta: Meta;
  digest: string;
  size_bytes: number;
  application?: Application;
  containers?: ImageContainers;
};

export type ImageContainers = {
  modules: Application[];
  main: string;
  needed: string[];
};

export type ImageSelection = {
  files: string;
  offset: number;
};

export type ImageTransfer = {
  ready: boolean;
  sent_bytes: number;
  saved_bytes: number;
  whole_layer_reason: string;
};

export type ImageWarning = {
  code: string;
  path: string;
  message: string;
};

export type ImportDockerRequest = {
  resource: string;
  cluster: string;
  host: string;
  project: string;
  replace: boolean;
  validate_only: boolean;
  confirms: boolean;
};

export type Indicator = "ERROR" | "IN_PROGRESS" | "IDLE";

export type InheritedLabel = {
  value: string;
  from: string;
};

export type InspectRequest = {
  path: string;
  depth: number;
  all_nodes: boolean;
};

export type InspectTree = {
  name: string;
  values: { [key: string]: string };
  children: InspectTree[];
};

export type InstallLine = {
  line: string;
  settings: string[];
  user_data: string;
};

export type InstallLineRequest = {
  tenant: string;
  allow: string[];
  locked: boolean;
  for_image: boolean;
};

export type Installation = {
  tenant: string;
  clusters: number;
  running: number;
  failed: number;
  production: number;
  returned: number;
};

export type IssueTokenRequest = {
  resource: string;
  ttl_ms: number;
};

export type Job = {
  resource: string;
  key?: JobKey;
  uid: string;
  revision: number;
  created_at?: string;
  active: boolean;
  workload: Workload;
  placements: Placement[];
  trouble?: Trouble;
  due_at?: string;
  progress_since?: string;
  data_on?: string;
  last_exec?: ExecRecord;
  phase?: JobPhase;
  held?: HeldUpdate;
  volumes_left_on: string[];
  last_failure?: JobFailure;
  reserved?: Resources;
};

export type JobChange = "start" | "stop" | "restart" | "move" | "stay";

export type JobError = {
  reason: string;
  text: string;
  retryable: boolean;
  attempt: number;
};

export type JobFailure = {
  reason: string;
  text: string;
  time?: string;
  count: number;
  since?: string;
  recurring_until?: string;
};

export type JobForecast = {
  resource: string;
  change?: JobChange;
  host?: string;
  trouble: string;
};

export type JobKey = {
  tenant: string;
  deployment: string;
  cluster: string;
  application: string;
  partition?: number;
  host?: string;
  run?: number;
};

export type JobPhase = "PENDING" | "SCHEDULED" | "ACCEPTED" | "DOWNLOADING" | "STARTING" | "RUNNING" | "STOPPING" | "STOPPED" | "FAILING" | "FAILED" | "ROLLED_BACK" | "UNKNOWN" | "COMPLETED";

export type JoinedValue = {
  parts: ValuePart[];
};

export type Kind = "tenant" | "host" | "cluster" | "image" | "package" | "deployment" | "deployment_cluster" | "job" | "role_binding" | "token" | "control_node" | "object" | "release" | "run" | "identity_provider";

export type LabelCounts = {
  keys: LabelKey[];
};

export type LabelKey = {
  key: string;
  values: { [key: string]: number };
  values_total: number;
};

export type LabelSelector = { [key: string]: string };

export type LastLines = {
  job: string;
  host: string;
  time?: string;
  reason: string;
  text: string;
  version: string;
  package: string;
  generation: number;
  spec_revision: number;
  lines: LogLine[];
  masked: boolean;
};

export type LastLinesList = {
  failures: LastLines[];
  has_more: boolean;
  unanswered_nodes: number[];
};

export type LimitedRoles = {
  roles: Role[];
  selector?: string;
  deployments: string[];
};

export type ListAlertsRequest = {
  tenant: string;
  notifier: string;
  states: AlertState[];
  key: string;
};

export type ListAlertsResponse = {
  alerts: Alert[];
  total: number;
  notifiers: NotifierHealth[];
  revision: number;
  limited: boolean;
};

export type ListAuditRequest = {
  tenant: string;
  since?: string;
  until?: string;
  by: string;
  resource: string;
  action: string;
  outcome?: AuditOutcome;
  page_size: number;
  page_token: string;
  after: string;
};

export type ListAuditResponse = {
  records: AuditRecord[];
  next_page_token: string;
  cursor: string;
  more: boolean;
  silent_nodes: number[];
  oldest?: string;
  cut_by_size: boolean;
  pruned: boolean;
};

export type ListBackupsRequest = {
  tenant: string;
  page_size: number;
  page_token: string;
  stale: boolean;
  at_least: number;
  deployment?: string;
  cluster?: string;
  host?: string;
  at: string;
};

export type ListBackupsResponse = {
  backups: BackupEntry[];
  next_page_token: string;
  revision: number;
};

export type ListCatalogRequest = {
  tenant: string;
  all: boolean;
};

export type ListCatalogResponse = {
  items: CatalogItem[];
  left_out: number;
};

export type ListChangesRequest = {
  tenant: string;
  since: string;
  until: string;
  resources: string[];
  by: string;
  problem: string;
  page_size: number;
  page_token: string;
};

export type ListChangesResponse = {
  changes: ResourceChange[];
  next_page_token: string;
  incomplete_before?: string;
};

export type ListClustersResponse = {
  clusters: Cluster[];
  next_page_token: string;
  revision: number;
};

export type ListDeploymentClustersRequest = {
  resource: string;
  page_size: number;
  page_token: string;
  stale: boolean;
  at_least: number;
  at: string;
};

export type ListDeploymentClustersResponse = {
  deployment_clusters: DeploymentCluster[];
  next_page_token: string;
  revision: number;
};

export type ListDeploymentsResponse = {
  deployments: Deployment[];
  next_page_token: string;
  revision: number;
};

export type ListDistributionsRequest = {
  tenant: string;
};

export type ListEventsRequest = {
  tenant: string;
  resources: string[];
  selector: string;
  deployment?: string;
  cluster?: string;
  host?: string;
  operator: string;
  up_to_revision: number;
  after_revision: number;
  since_ms?: number;
  page_size: number;
};

export type ListEventsResponse = {
  events: Event[];
  next_revision: number;
  revision: number;
};

export type ListFleetRequest = {
  tenant: string;
  kind: string;
  selector: string;
  health: Health[];
  search: string;
  order_by: string;
  offset: number;
  page_size: number;
  deployment?: string;
  cluster?: string;
  host?: string;
  problem: string;
  wave?: number;
  with_usage: boolean;
  ask_host: boolean;
};

export type ListFleetResponse = {
  rows: FleetRow[];
  total: number;
  counts: { [key: string]: number };
  revision: number;
  silent_nodes: number[];
  with_usage: boolean;
};

export type ListHostsResponse = {
  hosts: Host[];
  next_page_token: string;
  revision: number;
};

export type ListIdentityProvidersResponse = {
  providers: IdentityProvider[];
  next_page_token: string;
  revision: number;
};

export type ListImagesResponse = {
  images: Image[];
  next_page_token: string;
  revision: number;
};

export type ListJobsRequest = {
  tenant: string;
  page_size: number;
  page_token: string;
  stale: boolean;
  deployment?: string;
  cluster?: string;
  host?: string;
  at_least: number;
  selector: string;
  at: string;
};

export type ListJobsResponse = {
  jobs: Job[];
  next_page_token: string;
  revision: number;
};

export type ListLastLinesRequest = {
  tenant: string;
  jobs: string;
  host: string;
  package: string;
  newest_spec: boolean;
  production: boolean;
  limit: number;
  within: string[];
};

export type ListNodesResponse = {
  nodes: ControlNode[];
  next_page_token: string;
  revision: number;
  web: string;
  public_registry: string;
};

export type ListObjectsRequest = {
  tenant: string;
  page_size: number;
  page_token: string;
  selector: string;
  stale: boolean;
  at_least: number;
  kind: string;
  at: string;
};

export type ListObjectsResponse = {
  objects: Object[];
  next_page_token: string;
  revision: number;
};

export type ListPackagesResponse = {
  packages: Package[];
  next_page_token: string;
  revision: number;
};

export type ListPodsRequest = {
  job?: JobKey;
};

export type ListPushedRequest = {
  tenant: string;
};

export type ListRehearsalsRequest = {
  tenant: string;
  page_size: number;
  page_token: string;
  stale: boolean;
  at_least: number;
  deployment?: string;
  cluster?: string;
  kind?: RehearsalEntryKind;
  at: string;
  with_output: boolean;
};

export type ListRehearsalsResponse = {
  rehearsals: RehearsalEntry[];
  next_page_token: string;
  revision: number;
};

export type ListReleasesRequest = {
  tenant: string;
  page_size: number;
  page_token: string;
  product: string;
  stale: boolean;
  at_least: number;
  at: string;
};

export type ListReleasesResponse = {
  releases: Release[];
  next_page_token: string;
  revision: number;
  warnings: Warning[];
};

export type ListRequest = {
  tenant: string;
  page_size: number;
  page_token: string;
  selector: string;
  stale: boolean;
  at_least: number;
  at: string;
};

export type ListRoleBindingsResponse = {
  role_bindings: RoleBinding[];
  next_page_token: string;
  revision: number;
};

export type ListSourcesRequest = {
  tenant: string;
};

export type ListSourcesResponse = {
  sources: SourceStatus[];
};

export type ListTaskResultsRequest = {
  resource: string;
  cluster?: string;
};

export type ListTaskResultsResponse = {
  results: TaskResult[];
  revision: number;
};

export type ListTaskTargetsRequest = {
  resource: string;
  cluster?: string;
  page_size: number;
  page_token: string;
};

export type ListTaskTargetsResponse = {
  targets: TaskTarget[];
  next_page_token: string;
  revision: number;
};

export type ListTenantsResponse = {
  tenants: Tenant[];
  next_page_token: string;
  revision: number;
};

export type ListTokensResponse = {
  tokens: Token[];
  next_page_token: string;
  revision: number;
};

export type ListVolumesRequest = {
  tenant: string;
  page_size: number;
  page_token: string;
  stale: boolean;
  at_least: number;
  deployment?: string;
  cluster?: string;
  host?: string;
  sizes: boolean;
  at: string;
};

export type ListVolumesResponse = {
  volumes: StoredVolume[];
  next_page_token: string;
  revision: number;
};

export type LogLine = {
  time: string;
  job: string;
  host: string;
  stream?: LogStream;
  text: string;
};

export type LogLines = {
  lines: LogLine[];
  copies: number;
  copies_total: number;
  unread: { [key: string]: string };
  skipped: number;
  older: { [key: string]: string };
  incomplete: { [key: string]: string };
  left_out: string[];
  cut: number;
};

export type LogSearch = {
  text: string;
  since?: string;
  until?: string;
  newest?: number;
  marks: boolean;
  before: string;
};

export type LogSinkSpec = {
  type?: LogSinkType;
  address: string;
  credentials?: string;
  ca: string;
  selector: { [key: string]: string };
  metered: boolean;
  deployments: string[];
  headers: { [key: string]: string };
  secret_headers: string[];
  streams?: LogSinkStreams;
  pods?: boolean;
};

export type LogSinkStreams = "host" | "job";

export type LogSinkType = "otlp" | "syslog";

export type LogStream = "stdout" | "stderr" | "both";

export type LogTransfer = {
  id: number;
  parts: number;
};

export type LogsChunk = {
  stream?: LogStream;
  data: string;
  time?: string;
  number: number;
};

export type LossKind = "project" | "services" | "clusters" | "overrides" | "variables" | "environment" | "site_values" | "files" | "volumes" | "data" | "frozen" | "edits" | "last_host";

export type LostData = {
  job?: string;
  host: string;
  volumes: string[];
  text: string;
};

export type ManifestError = {
  file: string;
  document: number;
  line: number;
  column: number;
  field: string;
  reason: string;
  message: string;
  remedy: string;
};

export type ManifestFile = {
  name: string;
  text: string;
};

export type ManifestImage = {
  document: number;
  application: number;
  image?: Image;
  migration: string;
};

export type Member = {
  id: number;
  role: MemberRole;
  peer_addr: string;
  client_addr: string;
  alive: boolean;
  matched_index?: number;
  name: string;
  answers: boolean;
  lost_since?: string;
  lag?: number;
  applied_revision?: number;
  version: string;
  rules_max: number;
  web: string;
  last_backup_at?: string;
  backup_problem: string;
  last_upload_at?: string;
};

export type MemberRole = "leader" | "voter" | "learner";

export type MembersChanged = {
  node: number;
  changed: boolean;
  leader?: number;
};

export type Meta = {
  resource: string;
  name: string;
  uid: string;
  labels: { [key: string]: string };
  annotations: { [key: string]: string };
  generation: number;
  spec_revision: number;
  revision: number;
  created_at: string;
  updated_at: string;
  deletion?: Deletion;
  owners: OwnerRef[];
};

export type Migration = {
  name: string;
  command: string[];
  args: string[];
  env: { [key: string]: Value };
  timeout_ms: number;
  retries: number;
  idempotent: boolean;
};

export type MissingPermissions = {
  allow: string[];
  caution: string;
};

export type MountedPath = {
  is_folder: boolean;
  size_bytes: number;
  files: number;
  data_file: string;
  digest: string;
  archive_bytes: number;
  secret_files: string[];
};

export type Network = {
  aliases: string[];
  subnet: string;
  addresses: string[];
  internal: boolean;
  publish: { [key: string]: PublishedPort };
  networks: string[];
  disabled: boolean;
  host_loopback: boolean;
  host: boolean;
  shared: string[];
};

export type NewerJob = {
  job: string;
  version: string;
  image: string;
};

export type NextValidationRequest = {
  tenant: string;
  product: string;
  version?: string;
  lease_ms: number;
  request_id: string;
};

export type NoDelta = "DIFFERENT" | "NO_BASE" | "FAILED" | "TIMED_OUT";

export type NodeStatus = {
  node_id: number;
  role: string;
  term: number;
  leader?: number;
  applied_revision: number;
  peers: number[];
  started_at?: string;
  uptime_ms: number;
  version: string;
  rules: number;
  rules_max: number;
  sessions: number;
  last_log_index?: number;
  web: string;
  last_backup_at?: string;
  backup_problem: string;
  provider_failures: { [key: string]: string };
  problems: Problem[];
  last_upload_at?: string;
};

export type NodeToken = {
};

export type NotifierHealth = {
  name: string;
  last_success_at?: string;
  error: string;
  failing_since?: string;
  undelivered: number;
  firing: number;
};

export type NotifierSpec = {
  type?: NotifierType;
  secret?: string;
  to: string[];
  selector: { [key: string]: string };
  health: Health[];
  for_ms?: number;
  control_plane: boolean;
  heartbeat?: string;
  log_lines: number;
};

export type NotifierType = "webhook" | "slack" | "teams" | "alertmanager" | "mail" | "pagerduty";

export type NpmPackage = {
  name: string;
  versions: number;
  is_copy: boolean;
  changed_at: string;
};

export type Object = {
  meta: Meta;
  spec: ObjectSpec;
  status?: TaskStatus;
  problem: string;
  operation?: OperationStatus;
  upcoming: string[];
  inherited: { [key: string]: InheritedLabel };
  silence_state?: SilenceState;
  not_backed_up: string[];
};

export type ObjectDraft = {
  resource: string;
  labels: { [key: string]: string };
  annotations: { [key: string]: string };
  if_revision?: number;
  spec?: ObjectSpec;
};

export type ObjectSpec = {
  registry?: RegistrySpec;
  secret?: SecretSpec;
  product?: ProductSpec;
  subscription?: SubscriptionSpec;
  validator?: ValidatorSpec;
  policy?: PolicySpec;
  task?: TaskSpec;
  database?: DatabaseSpec;
  route?: RouteSpec;
  region?: RegionSpec;
  site?: SiteSpec;
  window?: WindowSpec;
  operation?: OperationSpec;
  notifier?: NotifierSpec;
  silence?: SilenceSpec;
  log_sink?: LogSinkSpec;
  git_source?: GitSourceSpec;
  backup_policy?: BackupPolicySpec;
  host_config?: HostConfigSpec;
};

export type OnDisconnect = "keep_running" | "stop" | "replace";

export type OnFailure = "rollback" | "pause";

export type OperationSpec = {
  action?: HostAction;
  image: string;
  hosts: string[];
  selector: { [key: string]: string };
  all: boolean;
  parallel: number;
  repeat: boolean;
  now: boolean;
  soak: string;
  version: string;
  delete_data: { [key: string]: string };
};

export type OperationStatus = {
  state: string;
  counts: { [key: string]: number };
  finished: boolean;
  text: string;
  runs: HostRun[];
  done: boolean;
};

export type OperatorToken = {
  name: string;
};

export type Outcome = {
  resource: string;
  changed: boolean;
  revision: number;
  forecast?: Forecast;
  changes: FieldChange[];
  warnings: Warning[];
  rollback?: RollbackResult;
  reports: DeployReport[];
};

export type Overlap = "skip" | "replace" | "allow";

export type Override = {
  env: { [key: string]: Value };
  num_partitions?: number;
  limits?: Resources;
  files: { [key: string]: string };
  args: string[];
  devices: string[];
  namespace: string;
  values: string[];
  set: { [key: string]: string };
  targets?: Targets;
  reservations?: Reservations;
};

export type OwnerRef = {
  resource: string;
  uid: string;
};

export type Package = {
  meta: Meta;
  version: string;
  applications: Application[];
  catalog?: CatalogEntry;
};

export type PackageDraft = {
  resource: string;
  labels: { [key: string]: string };
  annotations: { [key: string]: string };
  if_revision?: number;
  applications: Application[];
  catalog?: CatalogEntry;
};

export type Parameter = {
  name: string;
  application?: string;
  description: string;
  type?: ParameterType;
  default?: string;
  preset: boolean;
  suggested_values: string[];
  validator: string;
  mandatory: boolean;
  secret: boolean;
};

export type ParameterType = "string" | "number" | "boolean";

export type ParseSelectorRequest = {
  tenant: string;
  selector: string;
  for_targets: boolean;
};

export type ParsedSelector = {
  labels: { [key: string]: string };
};

export type PastRevision = {
  revision: number;
  time?: string;
};

export type PathOutcome = {
  path: string;
  shipped: boolean;
  volume: string;
  changed: boolean;
};

export type PauseRolloutRequest = {
  resource: string;
  paused: boolean;
  validate_only: boolean;
  request_id: string;
  now: boolean;
};

export type Peer = {
  id: number;
  client_addr: string;
  peer_addr: string;
};

export type PendingRestore = {
  step?: RestoreStep;
  backup: string;
  taken_at?: string;
  since?: string;
  failed: boolean;
  text: string;
};

export type Permission = {
  binding: string;
  tenant: string;
  limit?: RoleLimit;
  roles: Role[];
  allows: string[];
  cluster_count: number;
  clusters: string[];
  place: string;
  people: string;
  notes: string[];
};

export type Permissions = {
  name: string;
  permissions: Permission[];
};

export type PersonToken = {
  provider: string;
  subject: string;
  name: string;
  use?: PersonTokenUse;
  parent?: string;
  claims: string[];
};

export type PersonTokenUse = "link" | "browser" | "approval" | "cli" | "ci";

export type Phase = "ACCEPTED" | "DOWNLOADING" | "STARTING" | "RUNNING" | "STOPPING" | "STOPPED" | "FAILING" | "FAILED";

export type PinRequest = {
  resource: string;
  cluster: string;
  roll_back: boolean;
  generation: number;
  with_data: boolean;
  reason: string;
  at_revision: number;
  validate_only: boolean;
  request_id: string;
  allow_removal: RemovalKind[];
};

export type Place = {
  kind: string;
  name: string;
  depth: number;
  exists: boolean;
  labels: { [key: string]: string };
  time_zone: string;
  hosts: { [key: string]: number };
  clusters: { [key: string]: number };
  health: Health;
  latitude?: number;
  longitude?: number;
};

export type PlaceTree = {
  places: Place[];
};

export type PlaceTreeRequest = {
  tenant: string;
};

export type Placement = {
  assignment: number;
  host: string;
  scheduled?: Scheduled;
  current?: Current;
  host_lost: boolean;
  endpoints: { [key: string]: string };
};

export type PlanFilesRequest = {
  resource: string;
  files: TreeFile[];
  complete: string[];
};

export type Pod = {
  name: string;
  namespace: string;
  state: string;
  ready: number;
  containers: string[];
  init_containers: string[];
  restarts: number;
  created_at?: string;
  node: string;
};

export type PodContainer = {
  pod: string;
  container: string;
  previous: boolean;
};

export type PodList = {
  pods: Pod[];
};

export type PolicyMode = "enforce" | "warn" | "off";

export type PolicySpec = {
  mode?: PolicyMode;
  certified_by?: Certifiers;
  all_packages: boolean;
  signed_by: SignatureRule[];
};

export type PortForwardInput = {
  tenant: string;
  jobs: string;
  port: string;
  host: string;
  address: string;
  check_only: boolean;
  continues: boolean;
  data: string;
  end: boolean;
  pod: string;
};

export type PortForwardOpened = {
  host: string;
  job: string;
  port: number;
};

export type PortForwardOutput = {
  opened?: PortForwardOpened;
  data: string;
  end: boolean;
  complete: boolean;
  written: boolean;
};

export type PortForwardTarget = {
  job?: JobKey;
  device: string;
  port: number;
  check_only: boolean;
  pod: string;
};

export type PortRange = {
  from: number;
  to: number;
};

export type Privileges = {
  capabilities: string[];
  groups: string[];
  privileged: boolean;
  cdi_devices: string[];
};

export type Probe = {
  http_get?: HttpGet;
  tcp_socket?: TcpSocket;
  exec?: ExecCheck;
  initial_delay_seconds: number;
  period_seconds: number;
  timeout_seconds: number;
  success_threshold: number;
  failure_threshold: number;
  start_period_seconds: number;
};

export type Problem = {
  id: string;
  health: Health;
  title: string;
  text: string;
  reason: string;
  deployment: string;
  since?: string;
  clusters: number;
  cases: number;
  shared: SharedLabel[];
  compared: number;
  examples: FleetRow[];
  rollback_to?: number;
  shown_text?: string;
  missing?: MissingPermissions;
};

export type Process = {
  command: string[];
  args: string[];
  user: string;
  working_dir: string;
  stop_signal: string;
  files: { [key: string]: string };
  volumes: Volume[];
  devices: string[];
  after: string[];
  namespace: string;
  correct_drift: boolean;
  without_init: boolean;
  cap_add: string[];
  groups: string[];
  privileged: boolean;
  tmpfs: { [key: string]: number };
  shm_size_bytes: number;
  read_only_root: boolean;
  file_options: { [key: string]: FileOptions };
  chart?: Chart;
  migrations: Migration[];
  stop_after_ms: number;
  group: string;
  host_selector: { [key: string]: string };
  network?: Network;
  depends_on: { [key: string]: StartCondition };
  restart?: RestartPolicy;
  tmpfs_options: { [key: string]: string };
  cap_drop: string[];
  sysctls: { [key: string]: string };
  ulimits: { [key: string]: Ulimit };
  extra_hosts: string[];
  hostname: string;
  dns?: Dns;
  device_paths: { [key: string]: string };
  sidecar_of: string;
  pids_limit: number;
  reservations?: Reservations;
  tty: boolean;
  stdin_open: boolean;
  failover_without_data?: boolean;
  file_permissions: { [key: string]: string };
  address: string;
};

export type ProductHistory = {
  product: string;
  versions: string[];
  returned_at: number;
};

export type ProductSpec = {
  description: string;
  subscribers: string[];
  stages: Stage[];
  auto_certify: boolean;
};

export type Profile = {
  name: string;
  display_name: string;
  description: string;
  overrides: { [key: string]: Override };
  parameters: Parameter[];
  requires: Requirement[];
};

export type ProjectFile = {
  path: string;
  role?: FileRole;
};

export type PromoteNodeRequest = {
  node: number;
};

export type PromoteRequest = {
  resource: string;
  generation: number;
  force: boolean;
  validate_only: boolean;
  request_id: string;
};

export type Protocol = "tcp" | "udp";

export type PruneRequest = {
  tenant: string;
  older_than_ms?: number;
  keep?: number;
  validate_only: boolean;
  only: string[];
};

export type PruneResponse = {
  items: PrunedItem[];
  freed_bytes: number;
  more: boolean;
};

export type PrunedItem = {
  id: string;
  kind: string;
  name: string;
  stored_at?: string;
};

export type PublishedPort = {
  target: number;
  protocol?: Protocol;
  address: string;
  cluster_only: boolean;
};

export type PushedImages = {
  names: string[];
  more: boolean;
  npm_packages: NpmPackage[];
};

export type Quorum = {
  voters: number;
  up: number;
  needed: number;
};

export type RaiseRulesRequest = {
  level: number;
  validate_only: boolean;
  request_id: string;
};

export type ReadFailuresRequest = {
  resource: string;
};

export type ReadLinesRequest = {
  tenant: string;
  deployment?: string;
  cluster?: string;
  host?: string;
  job?: string;
  follow: boolean;
  tail_lines: number;
  copies: number;
  text: string;
  since?: string;
  until?: string;
  before: { [key: string]: string };
  all: boolean;
  pod?: PodContainer;
};

export type ReadLogsRequest = {
  job?: JobKey;
  stream?: LogStream;
  follow: boolean;
  tail_lines?: number;
  timestamps: boolean;
  host?: string;
  since_ms?: number;
  masked: boolean;
  search?: LogSearch;
  transfer?: LogTransfer;
  pod?: PodContainer;
};

export type ReadRunFileRequest = {
  tenant: string;
  resource: string;
  name: string;
  offset: number;
};

export type ReadTaskOutputRequest = {
  resource: string;
  target: string;
  run: number;
  follow: boolean;
};

export type Readmission = {
  asked_at?: string;
  approved_until?: string;
};

export type RegionSpec = {
  parent?: string;
};

export type RegistryLogin = {
  address: string;
  is_mirror: boolean;
  source: string;
  is_accepted: boolean;
};

export type RegistrySpec = {
  address: string;
  type?: RegistryType;
  credentials?: string;
  mirror: string;
  ca: string;
  reserved_scopes: string[];
};

export type RegistryType = "image" | "helm" | "object" | "npm";

export type RehearsalCheck = {
  application: string;
  command: string[];
};

export type RehearsalEntry = {
  deployment: string;
  cluster: string;
  host: string;
  kind?: RehearsalEntryKind;
  state?: RehearsalEntryState;
  message: string;
  version: string;
  backup: string;
  time?: string;
  restore_ms: number;
  checked: string[];
  left_out: { [key: string]: string };
  passed_at?: string;
  output: string;
  id: number;
  holds_rollout: boolean;
};

export type RehearsalEntryKind = "restore" | "update" | "plan";

export type RehearsalEntryState = "waiting" | "passed" | "failed" | "inconclusive" | "not_rehearsed";

export type RehearsalsRequested = {
  rehearsals: RehearsalEntry[];
  revision: number;
};

export type Rejection = {
  class?: RejectionClass;
  code: string;
  message: string;
  field: string;
  remedy: string;
  details: { [key: string]: string };
};

export type RejectionClass = "INVALID_ARGUMENT" | "NOT_FOUND" | "ALREADY_EXISTS" | "ABORTED" | "FAILED_PRECONDITION" | "PERMISSION_DENIED" | "UNAUTHENTICATED" | "RESOURCE_EXHAUSTED";

export type Release = {
  resource: string;
  product: string;
  version: string;
  owner: string;
  images: string[];
  from_versions: string[];
  retired: boolean;
  by_owner?: Certification;
  by_tenant?: Certification;
  timeline: ReleaseNote[];
  uncertified: string;
  unvalidated: string;
  validations: Validation[];
  installations: Installation[];
  statements: { [key: string]: string };
  state: ReleaseState;
  missing_certifiers: string[];
  failed_later: string[];
};

export type ReleaseFailure = {
  tenant: string;
  application: string;
  reason: string;
  text: string;
  log: string;
};

export type ReleaseFailures = {
  failures: ReleaseFailure[];
};

export type ReleaseNote = {
  at: string;
  by: string;
  text: string;
};

export type ReleaseState = "VALIDATING" | "FAILED" | "VALIDATED" | "CERTIFIED" | "REVOKED" | "RETIRED";

export type Removal = {
  resource: string;
  text: string;
  clusters: string[];
  clusters_total: number;
};

export type RemovalKind = "cluster" | "service" | "volume" | "variable" | "frozen" | "edit" | "password";

export type RemoveNodeRequest = {
  node: number;
  force: boolean;
};

export type RenewRequest = {
  csr_pem: string;
};

export type RepeatMigrationsRequest = {
  resource: string;
  cluster?: string;
  migration?: string;
  validate_only: boolean;
  request_id: string;
};

export type ReplaceHostRequest = {
  resource: string;
  spare: string;
  empty: string[];
  overwrite: boolean;
  allow_newer: boolean;
  powered_off: boolean;
  validate_only: boolean;
  request_id: string;
  at_revision: number;
};

export type ReplacedVolume = {
  name: string;
  fate?: ReplacedVolumeFate;
  backup: string;
  taken_at?: string;
  version: string;
};

export type ReplacedVolumeFate = "restored" | "empty" | "dropped" | "lost";

export type ReportNumber = {
  session: number;
  item: number;
};

export type ReportRunRequest = {
  resource: string;
  phase?: RunPhase;
  comment: string;
  no_logs_reason: string;
};

export type RequiredChange = "created" | "updated" | "shared" | "deleted";

export type RequiredDeployment = {
  resource: string;
  package: string;
  change?: RequiredChange;
  required_by: string[];
};

export type Requirement = {
  package: string;
  version: string;
  profile?: string;
  application?: string;
};

export type Reservations = {
  cpu_millis?: number;
  memory_bytes?: number;
};

export type ResolveImageRequest = {
  tenant: string;
  reference: string;
};

export type ResolveRouteRequest = {
  tenant: string;
  url: string;
  cluster: string;
  workspace_id?: number;
  stale: boolean;
};

export type ResolvedImage = {
  image?: Image;
  name: string;
  fetched_bytes: number;
  total_bytes: number;
  warning: string;
};

export type ResolvedRoute = {
  route: string;
  cluster: string;
  partition?: number;
  partitions: number;
  backends: RouteBackend[];
};

export type Resource = {
  tenant?: Tenant;
  host?: Host;
  cluster?: Cluster;
  image?: Image;
  package?: Package;
  deployment?: Deployment;
  deployment_cluster?: DeploymentCluster;
  job?: Job;
  role_binding?: RoleBinding;
  token?: Token;
  control_node?: ControlNode;
  object?: Object;
  release?: Release;
  run?: Run;
  identity_provider?: IdentityProvider;
};

export type ResourceChange = {
  revision: number;
  time?: string;
  caller: string;
  resource: string;
  action: string;
  changes: FieldChange[];
  changes_total: number;
  reason: string;
  commit: string;
};

export type Resources = {
  cpu_millis: number;
  memory_bytes: number;
};

export type RestartJobRequest = {
  resource: string;
  validate_only: boolean;
  request_id: string;
  cluster?: string;
  application?: string;
};

export type RestartPolicy = "always" | "on_failure" | "never";

export type RestoreStep = "fetch" | "exchange" | "load" | "undo";

export type RestoreVolumesRequest = {
  resource: string;
  cluster: string;
  host: string;
  backup: string;
  allow_newer: boolean;
  cancel: boolean;
  validate_only: boolean;
  request_id: string;
  from: string;
  dump: boolean;
};

export type RetireRepositoryRequest = {
  resource: string;
  validate_only: boolean;
  request_id: string;
};

export type RetryDeploymentRequest = {
  resource: string;
  cluster?: string;
  validate_only: boolean;
  request_id: string;
};

export type RetryJobRequest = {
  resource: string;
  validate_only: boolean;
  request_id: string;
};

export type RetryOperationRequest = {
  resource: string;
  validate_only: boolean;
  request_id: string;
};

export type RetryValidationRequest = {
  resource: string;
  validator: string;
  validate_only: boolean;
  request_id: string;
};

export type ReviewDataRequest = {
  tenant: string;
};

export type RevokePersonRequest = {
  person: string;
  provider?: string;
  validate_only: boolean;
  request_id: string;
};

export type RevokePersonResponse = {
  revoked: Token[];
  remaining: Token[];
};

export type Role = "viewer" | "operator" | "admin" | "secrets" | "exec" | "release_manager" | "validator" | "publisher" | "tunnel" | "support" | "deployer";

export type RoleBinding = {
  meta: Meta;
  tenant?: string;
  role: Role;
  more_roles: Role[];
  provider?: string;
  claims: { [key: string]: string };
  selector: { [key: string]: string };
  deployments: string[];
};

export type RoleBindingDraft = {
  resource: string;
  role?: Role;
  more_roles: Role[];
  provider?: string;
  claims: { [key: string]: string };
  limited?: LimitedRoles;
};

export type RoleLimit = {
  selector: string;
  deployments: string[];
};

export type RollbackDeploymentRequest = {
  resource: string;
  generation: number;
  if_revision?: number;
  validate_only: boolean;
  request_id: string;
  at_revision: number;
  reason: string;
  with_targets: boolean;
  with_data: boolean;
  allow_removal: RemovalKind[];
};

export type RollbackResult = {
  generation: number;
  package: string;
  only_cancels: boolean;
  text: string;
};

export type Rollout = {
  phase?: RolloutPhase;
  wave: number;
  reason: string;
  soaks_until?: string;
  stable_revision: number;
  earlier: EarlierSpec[];
  waves_began: { [key: string]: string };
  now: boolean;
  waiting: string;
  awaits_approval?: boolean;
};

export type RolloutPhase = "UPDATING" | "SOAKING" | "PAUSED" | "HELD";

export type RolloutReport = {
  progress: UpdateProgress;
  waves: WaveReport[];
  problems: Problem[];
  generations: Generation[];
  revision: number;
  rollback_to?: number;
  services: ServiceReport[];
  site_values: { [key: string]: Value };
};

export type RotateKeysRequest = {
  tenant: string;
};

export type RotateKeysResponse = {
  secrets: number;
};

export type RouteBackend = {
  job: string;
  host: string;
  address: string;
  host_lost: boolean;
};

export type RouteSpec = {
  host: string;
  path: string;
  deployment: string;
  application?: string;
  port: string;
  strip_prefix: boolean;
  tls_secret?: string;
};

export type Run = {
  resource: string;
  validator: string;
  phase?: RunPhase;
  steps: RunStep[];
  lease_until?: string;
  superseded: boolean;
  files: RunFile[];
  tests?: TestCounts;
  cases: TestCase[];
};

export type RunFile = {
  name: string;
  size_bytes: number;
  digest: string;
};

export type RunPhase = "new" | "pre_run" | "running" | "post_run" | "success" | "failure" | "skipped" | "error" | "killed" | "expired";

export type RunStep = {
  phase?: RunPhase;
  at?: string;
  comment: string;
};

export type ScaleRequest = {
  resource: string;
  replicas?: number;
  applications: { [key: string]: number };
  validate_only: boolean;
  request_id: string;
  at_revision: number;
};

export type Schedule = {
  cron: string;
  time_zone: string;
  overlap?: Overlap;
  catch_up_ms: number;
  suspended: boolean;
  either_day: boolean;
};

export type Scheduled = {
  active: boolean;
  workload?: Workload;
  revision: number;
  ports: { [key: string]: number };
  ending?: ChartEnding;
};

export type SecretRef = {
  name: string;
  key: string;
  file: boolean;
  path: string;
};

export type SecretSpec = {
  keys: string[];
  memory_only: boolean;
  used_by: string[];
};

export type ServiceReport = {
  name: string;
  image: string;
  ports: string[];
  volumes: string[];
  depends_on: string[];
  clusters: { [key: string]: number };
  outdated_clusters: number;
};

export type SetProgramsRequest = {
  tenant: string;
  image: string;
  validate_only: boolean;
  request_id: string;
};

export type SetProviderSecretRequest = {
  resource: string;
  secret: string;
};

export type SetSecretRequest = {
  resource: string;
  values: { [key: string]: string };
  remove: string[];
  memory_only?: boolean;
  validate_only: boolean;
  now: boolean;
  if_revision?: number;
};

export type SetSourceRequest = {
  source: string;
  validate_only: boolean;
  request_id: string;
};

export type SharedLabel = {
  label: string;
  healthy: number;
};

export type SignInLink = {
  url: string;
  expires_at?: string;
};

export type SignInToken = {
  name: string;
  link: boolean;
  parent?: string;
};

export type SignatureRule = {
  images: string[];
  keys: string[];
};

export type SilenceRequest = {
  tenant: string;
  name: string;
  spec?: SilenceSpec;
  duration: string;
  validate_only: boolean;
  request_id: string;
  present: boolean;
  incident: string;
};

export type SilenceSpec = {
  region?: string;
  site?: string;
  cluster?: string;
  host?: string;
  deployment?: string;
  selector: { [key: string]: string };
  alert: string;
  all: boolean;
  until: string;
  window?: string;
  reason: string;
  cases: string[];
};

export type SilenceState = "active" | "waiting" | "expired";

export type SiteAddress = {
  address: string;
  deployment: string;
  application: string;
  host: string;
  trouble: string;
};

export type SiteName = {
  name: string;
  deployment: string;
  ports: string[];
  shared_networks: string[];
  ready_hosts: string[];
  unready_hosts: string[];
};

export type SitePin = {
  cluster: string;
  generation: number;
  package: string;
  by: string;
  at?: string;
  reason: string;
  failure: string;
};

export type SiteSpec = {
  region?: string;
  address: string;
  coordinates: string;
  time_zone: string;
  http_proxy: string;
  https_proxy: string;
  no_proxy: string;
  download_rate: string;
};

export type SourceCommit = {
  id: string;
  subject: string;
  author: string;
  seen_at?: string;
  state?: CommitState;
  detail: string;
  revision: number;
  errors: ManifestError[];
  errors_total: number;
  warnings: Warning[];
  removals: string[];
  approved_by: string;
  changed: string[];
};

export type SourcePlan = {
  commit: string;
  plan_id: string;
  changes?: ApplyResponse;
  deleted: string[];
  released: string[];
  removals: Removal[];
  clusters_losing: number;
  waits: boolean;
  unchanged: number;
  overwritten: Drift[];
  missing: string[];
};

export type SourcePlanRequest = {
  resource: string;
  commit: string;
  keep: boolean;
  reset: boolean;
};

export type SourceRequest = {
  resource: string;
};

export type SourceResource = {
  resource: string;
  file: string;
};

export type SourceStatus = {
  resource: string;
  url: string;
  ref: string;
  path: string;
  paused: boolean;
  commits: SourceCommit[];
  applied: string;
  problem: string;
  problem_since?: string;
  resources: SourceResource[];
  drift: Drift[];
  drift_total: number;
  synced: number;
  webhook_url: string;
  pending: boolean;
};

export type Stage = {
  name: string;
  validators: string[];
  gate?: Gate;
  quorum?: number;
  skippable: boolean;
};

export type StartCondition = "started" | "healthy" | "completed";

export type Status = {
  indicator?: Indicator;
  text: string;
  since?: string;
  retryable: boolean;
  attempt: number;
  next_retry_at?: string;
  last_error?: string;
  waits_for_lost_hosts: boolean;
  shown_text?: string;
};

export type StoredVolume = {
  resource: string;
  name: string;
  deployment: string;
  cluster: string;
  host: string;
  state?: VolumeState;
  used_by: string[];
  size_bytes?: number;
  data_left_on?: string;
  created_at?: string;
  doubt?: string;
  loss?: string;
  lost_on?: string;
  restore?: PendingRestore;
  current_since: number;
  update_copies: string[];
  host_path?: string;
  changed_files: string[];
  export_warning?: string;
  claim?: string;
  backup_obstacle?: string;
  is_foreign: boolean;
};

export type Strategy = {
  max_unavailable: number;
  waves: Wave[];
  on_failure?: OnFailure;
  respect_maintenance: boolean;
  max_surge: number;
  progress_deadline_ms?: number;
  restore_data?: boolean;
  before_update?: BeforeUpdate;
  ignore_windows?: boolean;
  rehearse?: boolean;
};

export type SubmitReleaseRequest = {
  resource: string;
  from_versions: string[];
  validate_only: boolean;
  request_id: string;
};

export type SubscriptionSpec = {
  owner: string;
  share_failures: boolean;
};

export type SyncCatalogRequest = {
  tenants: string[];
  validate_only: boolean;
};

export type SyncSourceRequest = {
  resource: string;
  reset: boolean;
  validate_only: boolean;
  request_id: string;
};

export type TakeShippedRequest = {
  resource: string;
  cluster: string;
  paths: string[];
  validate_only: boolean;
};

export type TakeShippedResponse = {
  taken: string[];
  unreached: string[];
  revision: number;
};

export type Targets = {
  clusters?: ClusterNames;
  selector?: LabelSelector;
  required?: boolean;
};

export type TaskInput = {
  resource: string;
  data: string;
  end: boolean;
};

export type TaskProgress = {
  state: TaskState;
  attempt: number;
  slot: number;
  exit_code?: number;
  message: string;
  started_at?: string;
  finished_at?: string;
  output: string;
  output_cut: boolean;
  download?: Download;
};

export type TaskRequest = {
  resource: string;
  cluster?: string;
  validate_only: boolean;
  request_id: string;
  at_revision: number;
  now: boolean;
};

export type TaskResult = {
  targets: string[];
  state: TaskState;
  exit_code?: number;
  message: string;
  output: string;
  output_cut: boolean;
};

export type TaskRun = {
  number: number;
  scheduled_at?: string;
  host: string;
  by: string;
  progress: TaskProgress;
};

export type TaskSpec = {
  image: string;
  targets?: Targets;
  hosts: string[];
  every_host: boolean;
  include_new: boolean;
  env: { [key: string]: Value };
  limits?: Resources;
  process?: Process;
  volumes_from: string;
  timeout_ms: number;
  retries: number;
  idempotent: boolean;
  parallel: number;
  max_failures?: number;
  deadline_ms: number;
  schedule?: Schedule;
  temporary: boolean;
  stdin: boolean;
};

export type TaskState = "WAITING" | "QUEUED" | "PENDING" | "RUNNING" | "SCHEDULED" | "SUCCEEDED" | "FAILED" | "UNKNOWN" | "CANCELLED" | "EXPIRED" | "SKIPPED";

export type TaskStatus = {
  state: TaskState;
  text: string;
  targets: number;
  counts: { [key: string]: number };
  finished: boolean;
  by: string;
  next_run_at?: string;
  dropping: boolean;
  inherited_root: boolean;
};

export type TaskTarget = {
  name: string;
  cluster: string;
  host: string;
  state: TaskState;
  reason: string;
  runs: TaskRun[];
  time_zone: string;
  next_run_at?: string;
};

export type TcpSocket = {
  port: string;
};

export type Tenant = {
  meta: Meta;
  display_name: string;
  status: Status;
};

export type TenantDraft = {
  resource: string;
  labels: { [key: string]: string };
  annotations: { [key: string]: string };
  if_revision?: number;
  display_name: string;
};

export type TerminalSize = {
  rows: number;
  columns: number;
};

export type TestCase = {
  name: string;
  status: string;
  change: string;
  message: string;
};

export type TestCounts = {
  passed: number;
  failed: number;
  errors: number;
  skipped: number;
  regressed: number;
  recovered: number;
  added: number;
  removed: number;
};

export type TestNotifierRequest = {
  resource: string;
};

export type TestNotifierResponse = {
  message_id: string;
  node_id: number;
};

export type TestRegistryRequest = {
  tenant: string;
  reference: string;
};

export type TestRegistryResponse = {
  logins: RegistryLogin[];
};

export type Token = {
  meta: Meta;
  kind: TokenKind;
  expires_at: string;
  uses_left: number;
  owner: string;
  created_by: string;
  is_off?: boolean;
};

export type TokenKind = {
  node?: NodeToken;
  agent?: AgentToken;
  operator?: OperatorToken;
  api?: ApiToken;
  sign_in?: SignInToken;
  person?: PersonToken;
};

export type TransferLeaderRequest = {
  node?: number;
};

export type TreeFile = {
  path: string;
  data: string;
  executable: boolean;
  link: boolean;
  submodule: boolean;
};

export type Trouble = {
  reason: string;
  text: string;
  since?: string;
  attempt: number;
  next_retry_at?: string;
};

export type Ulimit = {
  soft: number;
  hard: number;
};

export type UnpinRequest = {
  resource: string;
  cluster: string;
  now: boolean;
  validate_only: boolean;
  request_id: string;
};

export type UpdateProgress = {
  deployment: string;
  from_version: string;
  to_version: string;
  phase?: RolloutPhase;
  wave: number;
  waves: number;
  clusters: { [key: string]: number };
  awaits_approval?: boolean;
};

export type Upload = {
  id: string;
  offset: number;
  chunk_bytes: number;
  size_bytes: number;
  finished: boolean;
};

export type UploadBackupRequest = {
};

export type UploadRunFileRequest = {
  resource: string;
  name: string;
  data: string;
  offset?: number;
};

export type UploadVolumeRequest = {
  resource: string;
  host: string;
  replace: boolean;
  data: string;
};

export type UploadedBackup = {
  id: string;
  revision: number;
  registry_files: number;
  added_bytes: number;
  has_authority_key: boolean;
  warnings: string[];
};

export type UsageFigures = {
  time?: string;
  cpu_millicores?: number;
  cpu_capacity_millicores?: number;
  memory_bytes?: number;
  memory_capacity_bytes?: number;
  disk?: DiskUsage;
  recent_cpu_millicores: number[];
  recent_memory_mib: number[];
  is_stale: boolean;
  unknown_parts: number;
};

export type UsageHistory = {
  start?: string;
  end?: string;
  step_ms: number;
  series: UsageSeries[];
  marks: UsageMark[];
  notes: string[];
  copies: number;
  copies_total: number;
  is_metered: boolean;
};

export type UsageHistoryRequest = {
  resource: string;
  since_ms: number;
  points: number;
  with_jobs: boolean;
};

export type UsageMark = {
  kind?: UsageMarkKind;
  time?: string;
  end?: string;
  job: string;
  host: string;
  count: number;
};

export type UsageMarkKind = "outage" | "boot" | "restart" | "oom_kill" | "update";

export type UsageMetric = "cpu" | "memory" | "disk" | "root_disk";

export type UsagePoint = {
  time?: string;
  mean: number;
  peak: number;
};

export type UsageSeries = {
  job: string;
  metric?: UsageMetric;
  points: UsagePoint[];
  capacity?: number;
};

export type UseVolumeRequest = {
  resource: string;
  host: string;
  validate_only: boolean;
  request_id: string;
  at_revision: number;
};

export type Validation = {
  validator: string;
  stage: string;
  state: string;
  since?: string;
  run: string;
  tests?: TestCounts;
  comment: string;
};

export type ValidationArtifact = {
  application: string;
  driver?: DriverKind;
  digest: string;
  parts: string[];
};

export type ValidationTask = {
  run: string;
  version: string;
  artifacts: ValidationArtifact[];
  package?: Package;
};

export type ValidatorSpec = {
  products: string[];
  state?: ValidatorState;
};

export type ValidatorState = "active" | "inactive" | "archived";

export type Value = string | {
  literal?: string;
  secret_ref?: SecretRef;
  database_ref?: DatabaseRef;
  join?: JoinedValue;
};

export type ValuePart = {
  text: string;
  secret?: SecretRef;
};

export type Verdict = {
  state?: VerdictState;
  reason?: VerdictReason;
  text: string;
};

export type VerdictReason = "running" | "updating" | "in_steps" | "leaving" | "waiting" | "restarting" | "uncertified" | "no_clusters" | "paused" | "stopped" | "unreconciled" | "held" | "job_failed" | "restart_failed" | "replaced" | "deleted" | "approval" | "data_not_back" | "pinned";

export type VerdictState = "done" | "working" | "needs_person" | "failed";

export type VersionChange = {
  resource: string;
  before?: string;
  after?: string;
  text: string;
};

export type Volume = {
  path: string;
  host_path: string;
  read_only: boolean;
  name: string;
  content: string;
  sub_path: string;
  no_copy: boolean;
  external: boolean;
  secret_files: { [key: string]: string };
};

export type VolumeBackup = {
  id: string;
  copy: string;
  time?: string;
  mode?: BackupMode;
  size_bytes: number;
  sent_bytes: number;
  pause_ms: number;
  volumes: BackedUpVolume[];
  number: number;
  version: string;
  repository: string;
  host: string;
  format: number;
  omission?: BackupFailure;
  before_update?: boolean;
};

export type VolumeChunk = {
  data: string;
};

export type VolumeState = "in_use" | "unused" | "left_behind" | "deleting" | "lost" | "restoring" | "awaiting_data";

export type VolumeTask = {
  action?: VolumeTaskAction;
  volumes: string[];
  driver?: DriverKind;
  revision: number;
  docker?: DockerTask;
  paths: string[];
};

export type VolumeTaskAction = "MEASURE" | "EXPORT" | "IMPORT" | "REPLACE" | "IMPORT_DOCKER" | "LIST_BACKUPS" | "SEND_MOVE" | "TAKE_SHIPPED";

export type VolumesRestore = {
  outcome?: Outcome;
  host: string;
  volumes: string[];
  backup: string;
  taken_at?: string;
};

export type WaitGoal = "update" | "run" | "restart" | "stop" | "canary" | "pin" | "secret" | "rollback" | "restore";

export type Warning = {
  resource: string;
  code: string;
  message: string;
};

export type WatchEvent = {
  type?: WatchType;
  revision: number;
  time?: string;
  kind?: Kind;
  name: string;
  resource?: Resource;
  previous?: Resource;
  last: boolean;
  caller: string;
};

export type WatchRequest = {
  tenant: string;
  kinds: Kind[];
  resources: string[];
  from_revision?: number;
  include_previous: boolean;
  bookmarks: boolean;
  selector: string;
  deployment?: string;
  cluster?: string;
  host?: string;
};

export type WatchType = "ADDED" | "MODIFIED" | "DELETED" | "BOOKMARK";

export type Wave = {
  count?: number;
  percent?: number;
  selector?: LabelSelector;
  soak_ms: number;
  approval?: boolean;
};

export type WaveReport = {
  number: number;
  clusters: ClusterGroup;
  began_at?: string;
  soak_ms: number;
  result: string;
  needs_approval?: boolean;
};

export type WindowSpec = {
  region?: string;
  site?: string;
  cluster?: string;
  host?: string;
  schedule: string;
  duration: string;
  start: string;
  end: string;
  time_zone: string;
  freeze: boolean;
  either_day: boolean;
};

export type Workload = {
  spec_revision: number;
  version: string;
  driver?: DriverKind;
  num_partitions: number;
  image: string;
  limits: Resources;
  on_disconnect?: OnDisconnect;
  stop_grace_ms: number;
  env: { [key: string]: Value };
  zones: string[];
  ports: { [key: string]: number };
  startup_probe?: Probe;
  readiness_probe?: Probe;
  liveness_probe?: Probe;
  stateless: boolean;
  every_host: boolean;
  process?: Process;
  idle_probe?: Probe;
  max_defer_ms?: number;
};

export type WriteChunkRequest = {
  tenant: string;
  upload_id: string;
  offset: number;
  data: string;
  digest: string;
};

export type WriteChunkResponse = {
  durable_offset: number;
};
