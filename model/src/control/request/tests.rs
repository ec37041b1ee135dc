//! The encoding of requests.

use super::*;
use crate::codec;

fn check(request: impl Request, variant: u32, fields: impl Serialize) {
    let request: ControlRequest = request.into();
    let bytes = codec::encode(&(variant, fields)).unwrap();
    assert_eq!(codec::encode(&request).unwrap(), bytes);
    assert_eq!(codec::decode::<ControlRequest>(&bytes).unwrap(), request);
}

#[test]
fn request_is_encoded_as_its_row_number_and_its_fields() {
    let id = NodeId::from_bits(7);
    check(GetCluster, 0, ());
    check(GetNode(id), 3, id);
    check(RemoveNode { id, force: true }, 5, (id, true));
    check(RotateNetworkKeys { node_id: Some(id) }, 24, Some(id));
}
