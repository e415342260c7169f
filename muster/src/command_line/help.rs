//! The text of `muster --help`. clap cannot group commands; a test compares this text with them.

pub(super) const TEXT: &str = "\
Deploy and run applications on fleets of edge machines

Usage: muster [OPTIONS] <COMMAND>

Every day:
  dev        Try muster on this machine: muster dev --demo
  deploy     Deploy an image, a Compose file, a Helm chart or a package
  apply      Apply manifests from a file or a folder
  status     Show the deployments and the problems of the fleet
  get        List resources: muster get hosts
  describe   Show one resource in detail: muster describe deployment/shop
  logs       Print the logs of a deployment, a job or a task
  exec       Run a command in a job
  rollout    Follow, pause and resume an update
  rollback   Return a deployment to an earlier version
  delete     Delete resources
  ui         Print a link to the web console

Deploy:
  restart, stop, start, scale, retry   Change how a deployment runs
  plan, convert, explain, schema       Preview changes, and write manifests
  source                               Follow a Git repository
  secret, volume, route, database      Manage what applications use
  run, cancel                          Run a program once on many sites
Operate:
  init, serve, control, storage        Set up, run and repair control nodes
  agent                                Run a host's agent, or work at its site
  host, cluster, site, region          Add, group, reboot and replace machines
  cordon, uncordon, drain              Take a host out of service
  kubernetes                           Install Kubernetes on hosts
  backup                               Make and verify backups of volumes
  port-forward                         Reach a job or a device at a site
  what-if                              Simulate an outage or a change
Monitor:
  doctor, inspect                      Check a machine or the control plane
  find, watch, diff                    Search the fleet, and follow changes
  top                                  Show the use of CPU, memory and disk
  notifier, silence                    Test and silence alerts
Secure:
  login, logout, whoami                Sign in and out
  tenant, role, token, provider        Decide who may do what
  audit                                Show who did what, and when
Publish:
  image, registry, catalog             Build, push and share applications
  prune                                Delete old versions and images
  product, release, validator          Certify versions for production
This program:
  help, version, completion            Print help, the version or completions

Options:
  -t, --tenant <TENANT>   Tenant to use
  -o, --output <FORMAT>   table, wide, json, yaml or name
      --dry-run           Show the effect of a change without making it
  -y, --yes               Do not ask for confirmation
  -V, --version           Print the version

`muster COMMAND --help` shows the examples and all options of a command.
";
