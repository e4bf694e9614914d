//! Explains the return values of PKCS#11.

use certus_pki::Diagnostic;
use cryptoki::context::Function;
use cryptoki::error::{Error, RvError};

use crate::{unavailable, unusable};

/// Converts the error of a call into the module.
pub(crate) fn failed(error: Error) -> Diagnostic {
    use RvError::*;
    let Error::Pkcs11(answer, function) = error else {
        return unusable("the PKCS#11 module cannot be used").fact("because", error);
    };
    let why = match answer {
        MechanismInvalid
        | CurveNotSupported
        | DomainParamsInvalid
        | KeySizeRange
        | KeyFunctionNotPermitted
        | KeyTypeInconsistent
        | TemplateIncomplete
        | TemplateInconsistent
        | AttributeValueInvalid
        | AttributeTypeInvalid
        | AttributeReadOnly
        | UserTypeInvalid
        | FunctionNotSupported
        | TokenWriteProtected
        | SessionReadOnly
        | ActionProhibited
        | OperationNotInitialized => unusable("the PKCS#11 token does not support or permit this")
            .hint("try another key type, or make the key with the vendor's tool and give its URI; in a rotation, with --new-root-key or --issuer-key"),
        // Cloud KMS keeps the label of a destroyed key.
        ArgumentsBad if matches!(function, Function::GenerateKeyPair) => {
            unusable("the PKCS#11 token refuses to generate this key")
                .hint("choose another `object`: a destroyed key may still have this one")
        }
        _ => unavailable("the PKCS#11 token has failed").hint("check the device, and the connection to it"),
    };
    why.fact("answer", format!("{answer:?} to C_{function:?}"))
}
