//! `muster release`: submits versions of products and decides about them. `show` and `runs` print them.

mod followers;
mod runs;
mod show;

use crate::{
    client::request_id,
    command::{Session, apply, deploy, get, wait::WaitFlag, watch},
    failure::{Failure, exit},
    resource_kind::ResourceKind,
};
use api::{rpc, v1};
use followers::Effect;

/// A version of a product.
#[derive(Debug, clap::Args)]
pub struct ReleaseArgument {
    /// The version
    #[arg(value_name = "PRODUCT@VERSION", value_parser = product_and_version)]
    release: (String, String),
}

/// A decision about a version.
#[derive(Debug, clap::Args)]
pub struct DecisionArguments {
    #[command(flatten)]
    named: ReleaseArgument,
    /// Reason for the decision; the owner sees those of subscribers, and subscribers see the owner's
    #[arg(long)]
    reason: String,
}

/// Verbs of `muster release`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Submit a version of a product's package for validation
    #[command(after_help = "Examples:\n  \
        muster release submit shop@1.0 --image web:1.0\n  \
        muster release submit shop@2.0 --from 1.1,1.2")]
    Submit {
        #[command(flatten)]
        named: ReleaseArgument,
        /// Create the package from this image or chart: a name, digest or path; repeat for more
        #[arg(long = "image", value_name = "IMAGE")]
        images: Vec<String>,
        /// Versions that may be updated to this one [default: all]
        #[arg(long, value_name = "VERSION,..", value_delimiter = ',')]
        from: Vec<String>,
    },
    /// List versions and the validators that they wait for; for one product as a matrix
    #[command(after_help = "Examples:\n  \
        muster release list\n  \
        muster release list shop")]
    List {
        /// Name of a product
        product: Option<String>,
    },
    /// Show the validators, installations and timeline of a version
    #[command(after_help = "Examples:\n  \
        muster release show shop@1.0")]
    Show(ReleaseArgument),
    /// Show the failed production jobs of a version: the tenant's own, and those that subscribers share
    #[command(after_help = "Examples:\n  \
        muster release failures shop@1.0")]
    Failures(ReleaseArgument),
    /// Print submissions, verdicts and decisions as they happen
    #[command(after_help = "Examples:\n  \
        muster release watch --from 41 -o json")]
    Watch {
        /// Start after this revision instead of now
        #[arg(long, value_name = "REVISION")]
        from: Option<u64>,
    },
    /// Show a run with its files, and the tests that failed or changed; -o wide shows all tests
    #[command(after_help = "Examples:\n  \
        muster release results shop@1.0 --validator east/ci")]
    Results(runs::RunSelector),
    /// Print the log of a run, or another of its files
    #[command(after_help = "Examples:\n  \
        muster release logs shop@1.0 --validator ci -f")]
    Logs {
        #[command(flatten)]
        chosen: runs::RunSelector,
        /// Name of the file
        #[arg(long, default_value = crate::runner::LOG)]
        file: String,
        /// Keep printing until the run ends
        #[arg(short, long)]
        follow: bool,
    },
    /// Offer a version to a validator of this tenant again
    #[command(after_help = "Examples:\n  \
        muster release retry shop@1.0 --validator ci")]
    Retry {
        #[command(flatten)]
        named: ReleaseArgument,
        /// Name of the validator
        #[arg(long)]
        validator: String,
    },
    /// Certify a version for production
    #[command(after_help = "Examples:\n  \
        muster release certify shop@1.1 --reason 'change 4711'\n\
        \n\
        --wait waits for the deployments of this tenant that follow the product.")]
    Certify {
        #[command(flatten)]
        decision: DecisionArguments,
        /// Certify even if validators have not passed; the timeline and the statement record this
        #[arg(long = "override")]
        overrides: bool,
        #[command(flatten)]
        wait: WaitFlag,
    },
    /// Block new installations of a version in production, and flag those that run
    #[command(after_help = "Examples:\n  \
        muster release revoke shop@1.1 --reason 'loses receipts'\n\
        \n\
        --wait waits for the deployments of this tenant that follow the product.")]
    Revoke {
        #[command(flatten)]
        decision: DecisionArguments,
        #[command(flatten)]
        wait: WaitFlag,
    },
    /// Permanently end validations and new installations in production
    #[command(after_help = "Examples:\n  \
        muster release retire shop@1.0 --reason 'end of support'")]
    Retire(DecisionArguments),
    /// Print the signed statement of a certification or revocation
    #[command(after_help = "Examples:\n  \
        muster release statement shop@1.1 > statement.json")]
    Statement {
        #[command(flatten)]
        named: ReleaseArgument,
        /// Print the statement of the product's owner instead of this tenant's
        #[arg(long)]
        owner: bool,
    },
}

fn product_and_version(text: &str) -> Result<(String, String), &'static str> {
    let (product, version) = text.split_once('@').ok_or("write it like shop@1.0")?;
    Ok((product.to_owned(), version.to_owned()))
}

impl ReleaseArgument {
    fn resource(&self, tenant: &str) -> String {
        format!("tenants/{tenant}/products/{}/versions/{}", self.release.0, self.release.1)
    }

    async fn read(&self, session: &Session, tenant: &str) -> Result<v1::Release, Failure> {
        let request = v1::GetRequest { resource: self.resource(tenant), ..Default::default() };
        session.client.call(rpc::releases::Get, request).await
    }
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let tenant = &session.client.tenant().await?;
    let (validate_only, request_id) = (session.dry_run, request_id()?);
    let decided = |decision: &DecisionArguments, overrides| v1::DecideReleaseRequest {
        resource: decision.named.resource(tenant),
        reason: decision.reason.clone(),
        overrides,
        validate_only,
        request_id: request_id.clone(),
    };
    let (outcome, done) = match verb {
        Verb::List { product } => return show::list(session, tenant, product).await,
        Verb::Show(named) => return show::one(session, &named.read(session, tenant).await?),
        Verb::Failures(named) => return show::failures(session, named.resource(tenant)).await,
        Verb::Results(chosen) => return runs::results(session, tenant, &chosen).await,
        Verb::Logs { chosen, file, follow } => {
            return runs::logs(session, tenant, &chosen, &file, follow).await;
        }
        Verb::Statement { named, owner } => return statement(session, tenant, &named, owner).await,
        Verb::Watch { from } => {
            let kinds = vec![v1::Kind::Release.into()];
            let request = v1::WatchRequest {
                tenant: tenant.clone(),
                kinds,
                from_revision: from,
                ..Default::default()
            };
            return watch::stream(session, request, &[], &show::event).await;
        }
        Verb::Submit { named, images, from } => {
            if !images.is_empty() {
                store_package(session, tenant, &named, &images).await?;
            }
            let request = v1::SubmitReleaseRequest {
                resource: named.resource(tenant),
                from_versions: from,
                validate_only,
                request_id,
            };
            (session.client.change(rpc::releases::Submit, request).await, "submitted")
        }
        Verb::Retry { named, validator } => {
            let validator = validator.trim_start_matches(&format!("{tenant}/")).to_owned();
            let request = v1::RetryValidationRequest {
                resource: named.resource(tenant),
                validator,
                validate_only,
                request_id,
            };
            (session.client.change(rpc::releases::Retry, request).await, "offered again")
        }
        Verb::Certify { decision, overrides, wait } => {
            let sent = session.client.change(rpc::releases::Certify, decided(&decision, overrides));
            session.print_changed(&sent.await?, "certified")?;
            return followers::wait(session, &decision.named, Effect::Take, wait).await;
        }
        Verb::Revoke { decision, wait } => {
            let sent = session.client.change(rpc::releases::Revoke, decided(&decision, false));
            session.print_changed(&sent.await?, "revoked")?;
            return followers::wait(session, &decision.named, Effect::Leave, wait).await;
        }
        Verb::Retire(decision) => (
            session.client.change(rpc::releases::Retire, decided(&decision, false)).await,
            "retired",
        ),
    };
    session.print_changed(&outcome?, done)
}

async fn statement(
    session: &Session,
    tenant: &str,
    named: &ReleaseArgument,
    of_owner: bool,
) -> Result<(), Failure> {
    let release = named.read(session, tenant).await?;
    let by = if of_owner { &release.owner } else { tenant };
    let statement = release.statements.get(by).ok_or_else(|| {
        let message = format!("{by} has neither certified nor revoked this version");
        Failure::of(exit::ERROR, "NOT_FOUND", message, "see `muster release show`")
    })?;
    if !release.uncertified.is_empty() {
        session.printer.say(&format!("warning: this version {}", release.uncertified));
    }
    session.printer.text(&format!("{statement}\n"))
}

/// Stores a package with one application for each image, with the image's defaults.
async fn store_package(
    session: &Session,
    tenant: &str,
    named: &ReleaseArgument,
    images: &[String],
) -> Result<(), Failure> {
    if session.dry_run {
        let message = "--image stores a package, which --dry-run cannot do".to_owned();
        return Err(Failure::usage(message, "omit one of them").at("dry_run"));
    }
    let (product, version) = &named.release;
    get::read(session, ResourceKind::Simple("product"), product).await?;
    let resource = ResourceKind::Package.resource(tenant, &format!("{product}@{version}"))?;
    let mut draft = v1::PackageDraft { resource, ..Default::default() };
    for image in images {
        let image = deploy::image_of(session, tenant, image, None, session.dry_run).await?;
        draft.applications.extend(image.application);
    }
    apply::send(session, v1::document::Draft::Package(draft)).await.map(drop)
}
