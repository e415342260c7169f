//! `Deployments.Deploy` and `Deployments.Scale`.

use super::{
    ChangeApplier, Options, Plan, compose::ProjectSecret, consent::Consent, dry_run::DryRun,
    warnings::IMAGES_NOT_RENDERED,
};
use api::{
    json::Schema,
    reason::{INVALID_OPTION, bad_field},
    v1::{self, deploy_request::Source as Wanted},
};
use consensus::Ledger;
use manifest::{
    Change, Target,
    deploy::{self, Source, passwords},
};
use model::{Name, Parameter, Rejection, State};
use node_core::{access::AuthorizedCall, grpc_status::rejected, rows::name_in};
use tonic::Status;

struct Deploy {
    request: v1::DeployRequest,
    /// `None` if the log has the answer already.
    source: Option<Source>,
    /// The passwords that were taken out of the request.
    secret: Option<ProjectSecret>,
    /// The parameters of the package.
    declared: Vec<Parameter>,
}

impl Deploy {
    /// Adds the passwords of the request, and those that an earlier release has left in the changed deployment.
    fn add_secret(
        &self,
        schema: &Schema,
        trial: &mut DryRun,
        change: &mut Change,
    ) -> Result<(), Status> {
        let Some(mut secret) = self.secret.clone() else { return Ok(()) };
        let present =
            Target::of(&change.document).and_then(|target| trial.present(schema, &target));
        if present.is_some() && !trial.so_far().is_before(18) {
            // One that no host can fill in is not of this request, and must not prevent the update.
            _ = passwords::hide_in_change(
                schema,
                present.as_ref(),
                change,
                &self.declared,
                &mut |value| secret.insert(&trial.context, value),
            );
        }
        if secret.size() > 0 { secret.add_to(trial, "") } else { Ok(()) }
    }
}

impl Plan for Deploy {
    fn build(&self, schema: &Schema, trial: &mut DryRun) -> Result<(), Status> {
        let source = self.source.as_ref().ok_or_else(api::status::unknown_outcome)?;
        let changes =
            deploy::deploy(schema, trial.state(), &self.request, source).map_err(rejected)?;
        let last = changes.len().saturating_sub(1);
        for (position, mut change) in changes.into_iter().enumerate() {
            // The deployment comes last.
            if position == last {
                self.add_secret(schema, trial, &mut change)?;
            }
            trial.add_generated(change).map_err(|rejection| self.error(0, rejection))?;
        }
        trial.reports.extend(trial.report(None));
        Ok(())
    }

    fn error(&self, _position: usize, rejection: Rejection) -> Status {
        rejected(Rejection { field: manifest::field_path(&rejection.field), ..rejection })
    }
}

impl Plan for v1::ScaleRequest {
    fn build(&self, schema: &Schema, trial: &mut DryRun) -> Result<(), Status> {
        let change = deploy::scale(schema, trial.state(), self).map_err(rejected)?;
        trial.add_fields(change).map_err(|rejection| self.error(0, rejection))
    }

    fn error(&self, _position: usize, rejection: Rejection) -> Status {
        rejected(Rejection { field: manifest::field_path(&rejection.field), ..rejection })
    }
}

/// Rejects a variable whose value SOPS has encrypted.
fn check_decrypted(request: &v1::DeployRequest) -> Result<(), Status> {
    let found = request.env.iter().find(|(_, own)| {
        matches!(&own.value, Some(v1::value::Value::Literal(text)) if manifest::sops::is_cipher_text(text.as_bytes()))
    });
    let Some((name, _)) = found else { return Ok(()) };
    let message = format!("the variable {name:?} is encrypted by SOPS");
    let rejection = bad_field("env", message, manifest::sops::ONLY_SOURCES_DECRYPT);
    Err(rejected(Rejection { code: INVALID_OPTION.to_owned(), ..rejection }))
}

fn canary_of(request: &v1::DeployRequest) -> Result<Option<model::Targets>, Status> {
    let read = |canary| api::convert::deployment::targets_from_proto(Some(canary));
    let canary = request.canary.clone().map(read).transpose();
    canary.map_err(|rejection| rejected(Rejection { field: "canary".to_owned(), ..rejection }))
}

/// Whether the caller has chosen the images of a chart's pods.
fn lists_images(request: &v1::DeployRequest) -> bool {
    let chart = request.settings.as_ref().and_then(|settings| settings.chart.as_ref());
    chart.is_some_and(|chart| !chart.images.is_empty())
}

fn no_source() -> Status {
    let remedy = "set image, package, compose or keep_version";
    let missing = bad_field("image", "there is nothing to deploy", remedy);
    rejected(Rejection { code: INVALID_OPTION.to_owned(), ..missing })
}

/// Takes the source out of a request for a Compose project. `data` alone is one too.
fn take_project(request: &mut v1::DeployRequest) -> Result<Option<v1::ComposeProject>, Status> {
    match request.source.take() {
        Some(Wanted::Compose(project)) => Ok(Some(project)),
        other if request.data.is_empty() => {
            request.source = other;
            Ok(None)
        }
        None => Ok(Some(v1::ComposeProject::default())),
        Some(_) => {
            let message =
                "a file in the request is a Compose project, and needs no image or package";
            let both = bad_field("data", message, "leave out one of them");
            Err(rejected(Rejection { code: INVALID_OPTION.to_owned(), ..both }))
        }
    }
}

impl ChangeApplier {
    pub(crate) async fn deploy(
        &self,
        call: AuthorizedCall<v1::DeployRequest>,
    ) -> Result<v1::ApplyResponse, Status> {
        let mut request = call.request.clone();
        let mut options =
            self.options(&call, request.validate_only, &request.request_id, request.at_revision)?;
        options.reason.clone_from(&request.reason);
        options.now = request.now;
        options.consent = Consent::of(&request.allow_removal, request.validate_only)
            .map(|consent| consent.with_now(request.now));
        options.canary = canary_of(&request)?;
        let tenant = name_in("tenant", &request.tenant)?;
        if request.rehearse {
            Box::pin(self.admit_rehearsal(&call, [tenant.clone()].into(), &mut options)).await?;
        }
        check_decrypted(&request)?;
        Box::pin(self.check_names(&call)).await?;
        if let Some(project) = take_project(&mut request)? {
            return Box::pin(self.deploy_project(&call, (request, project), options)).await;
        }
        deploy::check(&request).map_err(rejected)?;
        self.context.linearize(call.deadline).await?;
        if self.remembered(&options).is_some() {
            return self
                .commit(
                    &call,
                    options,
                    Deploy { request, source: None, secret: None, declared: Vec::new() },
                )
                .await;
        }
        let preview = options.is_preview();
        let (name, found) = match &request.source {
            Some(Wanted::Image(name)) => {
                // This hint would tell a deployer of other packages.
                let hint =
                    |state: &State| deploy::check_not_a_package(state, &tenant, name, &request);
                if !options.is_limited {
                    self.context.ledger.read(hint).map_err(rejected)?;
                }
                (name.clone(), self.named_image(&call, &tenant, name, preview).await?)
            }
            Some(Wanted::Descriptor(image)) => {
                (String::new(), self.described_image((&tenant, &call.caller), image, preview)?)
            }
            Some(Wanted::Package(package)) => {
                let source = Source::package(package).map_err(rejected)?;
                return Box::pin(self.deploy_stored(&call, request, source, options)).await;
            }
            Some(Wanted::KeepVersion(true)) => {
                let source = Source::Present;
                return Box::pin(self.deploy_stored(&call, request, source, options)).await;
            }
            Some(Wanted::Compose(_) | Wanted::KeepVersion(false)) | None => return Err(no_source()),
        };
        if request.name.is_empty() {
            self.check_deployment(&call, &found.application.name).await?;
        }
        if found.application.driver() == v1::DriverKind::Helm {
            request.settings = self.typed(&call, request.settings.take()).await?;
        }
        options.registrations.extend(found.registration);
        options.warnings.extend(found.warning);
        let source = Source::Image(Box::new(found.application));
        let mut response = Box::pin(self.deploy_source(&call, request, source, options)).await?;
        response.images.extend(found.full_name.map(|full_name| (name, full_name)));
        Ok(response)
    }

    /// Deploys a stored package.
    async fn deploy_stored(
        &self,
        call: &AuthorizedCall<v1::DeployRequest>,
        mut request: v1::DeployRequest,
        source: Source,
        options: Options,
    ) -> Result<v1::ApplyResponse, Status> {
        request.settings = self.typed(call, request.settings.take()).await?;
        if !request.chart_only && !lists_images(&request) {
            Box::pin(self.follow_tags(call, &mut request, &source)).await?;
        }
        Box::pin(self.deploy_source(call, request, source, options)).await
    }

    /// Deploys a request whose values are typed.
    async fn deploy_source(
        &self,
        call: &AuthorizedCall<v1::DeployRequest>,
        request: v1::DeployRequest,
        source: Source,
        mut options: Options,
    ) -> Result<v1::ApplyResponse, Status> {
        let tenant = name_in("tenant", &request.tenant)?;
        if request.chart_only && request.validate_only {
            return Box::pin(self.describe_chart(call, &tenant, request, source)).await;
        }
        let mut plan = self.plan_of_deploy(&tenant, request, source)?;
        Box::pin(self.store_chart(call, &tenant, &mut plan, &mut options)).await?;
        let mut response = self.commit(call, options, plan).await?;
        if lists_images(&call.request) {
            response.warnings.retain(|warning| warning.code != IMAGES_NOT_RENDERED);
        }
        Ok(response)
    }

    /// Stores the large values of a request for a chart, and pins its images.
    async fn store_chart(
        &self,
        call: &AuthorizedCall<v1::DeployRequest>,
        tenant: &Name,
        plan: &mut Deploy,
        options: &mut Options,
    ) -> Result<(), Status> {
        // Only a package can name stored values.
        let may_store = plan.source.as_ref().is_some_and(|source| {
            let ledger = &self.context.ledger;
            ledger.read(|state| deploy::values_go_to_package(state, &plan.request, source))
        });
        let Some(chart) = plan.request.settings.as_mut().and_then(|own| own.chart.as_mut()) else {
            return Ok(());
        };
        if may_store {
            let (values, how) =
                ((&mut chart.values, &mut chart.set), (options.validate_only, call.deadline));
            options
                .registrations
                .extend(self.store_values((tenant, &call.caller), values, how).await?);
        }
        self.pin_images(call, tenant, &mut chart.images, options).await
    }

    /// Rejects a deployer's request that names another deployment or package.
    async fn check_names(&self, call: &AuthorizedCall<v1::DeployRequest>) -> Result<(), Status> {
        let package = match &call.request.source {
            Some(Wanted::Package(text)) => text.split('@').next(),
            _ => None,
        };
        let name = Some(call.request.name.as_str()).filter(|name| !name.is_empty()).or(package);
        let check = move |own: &model::Deployer<'_>| {
            name.into_iter().try_for_each(|name| own.deployment(name).map(drop))?;
            package.into_iter().try_for_each(|name| own.check_package(name))
        };
        self.check_as_deployer(call, check).await
    }

    /// Moves the passwords of a request into the deployment's secret.
    fn plan_of_deploy(
        &self,
        tenant: &Name,
        mut request: v1::DeployRequest,
        source: Source,
    ) -> Result<Deploy, Status> {
        let name = source.deployment_name(&request).map_err(rejected)?;
        let mut secret = ProjectSecret::new(&self.context, (tenant, &name), &[])?;
        let declared = self
            .context
            .ledger
            .read(|state| passwords::parameters(state, (tenant, &name), &source));
        passwords::hide(&mut request, &declared, &mut |value| secret.insert(&self.context, value))
            .map_err(rejected)?;
        // Nodes below that level would pass the stand-ins on to Helm.
        if !self.context.ledger.read(|state| state.is_before(18)) {
            passwords::values::hide_values(&mut request, &mut |value| {
                secret.insert(&self.context, value)
            });
        }
        Ok(Deploy { request, source: Some(source), secret: Some(secret), declared })
    }

    /// See [`deploy::make_typed`].
    async fn typed(
        &self,
        call: &AuthorizedCall<v1::DeployRequest>,
        settings: Option<v1::ApplicationSettings>,
    ) -> Result<Option<v1::ApplicationSettings>, Status> {
        let Some(mut settings) = settings else { return Ok(None) };
        let typed = move |_: &Self| {
            deploy::make_typed(&mut settings).map_err(rejected)?;
            Ok(Some(settings))
        };
        self.compute(call, typed).await
    }

    pub(crate) async fn scale(
        &self,
        call: AuthorizedCall<v1::ScaleRequest>,
    ) -> Result<v1::ApplyResponse, Status> {
        let options = self.options(
            &call,
            call.request.validate_only,
            &call.request.request_id,
            call.request.at_revision,
        )?;
        self.commit(&call, options, call.request.clone()).await
    }
}
