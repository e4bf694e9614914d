//! Chooses a person's provider, and lets her log in there.

use certus_client::api::redeem_code;
use certus_node::RuleJoin;
use certus_pki::{Diagnostic, Signer, error_code};
use certus_sources::oidc::{Code, OauthError, Provider, ProviderClient, TokenResponse, Tokens};
use certus_wire::v1;

use crate::{Progress, Session};

impl Session<'_> {
    pub(crate) async fn ask_person(
        &self,
        join: &RuleJoin<'_>,
        rule: Option<&str>,
        no_browser: bool,
    ) -> Result<Tokens, Diagnostic> {
        let providers = join.providers().await?;
        let client = choose(providers, rule)?;
        let provider = Provider::discover(client.clone()).await?;
        let manager = |code| redeem(join, &client, code);
        if no_browser {
            let login = provider.at_device().await?;
            (self.show)(Progress::Device { url: &login.url, code: &login.code });
            return login.tokens(manager, |why| (self.show)(Progress::ProviderFails(why))).await;
        }
        // The token is then of no use with another key.
        let login = provider.in_browser(&format!("certus-{}", join.key.public_key().hash())).await?;
        (self.show)(Progress::Browser(&login.url));
        login.tokens(manager).await
    }
}

async fn redeem(join: &RuleJoin<'_>, client: &ProviderClient, code: Code) -> Option<TokenResponse> {
    let request = v1::RedeemCodeRequest {
        issuer: client.issuer.clone(),
        client_id: client.id.clone(),
        code: code.value.to_string(),
        code_verifier: code.verifier.to_string(),
        redirect_uri: code.redirect.unwrap_or_default(),
    };
    let reply = redeem_code(join.managers, join.pin, request, join.clock).await?;
    Some(match reply.id_token.is_empty() {
        true => Err(OauthError { code: reply.error, description: reply.error_description }),
        false => Ok(Tokens {
            id: reply.id_token.into(),
            access: reply.access_token.into(),
            tag: reply.tag,
            scope: String::new(),
        }),
    })
}

fn choose(mut providers: Vec<v1::Provider>, rule: Option<&str>) -> Result<ProviderClient, Diagnostic> {
    let rules = providers.iter().flat_map(|provider| provider.rules.clone()).collect::<Vec<_>>().join(", ");
    providers.retain(|provider| rule.is_none_or(|rule| provider.rules.iter().any(|own| own == rule)));
    let why = |message: &str| Diagnostic::new(error_code::NO_RULE_ADMITS, message);
    match <[_; 1]>::try_from(providers) {
        Ok([provider]) => Ok(ProviderClient {
            issuer: provider.issuer,
            roots: provider.roots,
            id: provider.client_id,
            secret: provider.client_secret,
            scopes: provider.scopes,
            adds_usual_scopes: provider.adds_usual_scopes,
            redirects: provider.redirects.iter().filter_map(|uri| uri.parse().ok()).collect(),
        }),
        Err(_) if rules.is_empty() => Err(why("this cluster has no join rule for people")
            .hint("an admin adds one: certus admit add NAME --issuer URL --client-id ID --claim NAME=VALUE")),
        Err(_) => {
            let message = rule.map_or(
                "several join rules for people exist, with different identity providers or clients"
                    .to_owned(),
                |rule| format!("no join rule for people is called {rule}"),
            );
            Err(why(&message).fact("rules", rules).hint("choose one with --sso --rule NAME"))
        }
    }
}
