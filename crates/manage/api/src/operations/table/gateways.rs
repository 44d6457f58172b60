//! Operations for the Ceph gateway group.

use super::{Delete, Operation, Patch, Post, Put, get, govern, operate, operations};
use crate::gateway::{
    DeviceOwner, GatewayChange, GatewayToken, GroupInfo, JoinGatewayGroup, LeaveGatewayGroup,
    NewGatewayGroup,
};
use crate::view::Applied;

operations! {
    /// Show the gateways and the owners of the RBD devices
    gateways() -> GroupInfo = get("/gateways");
    /// Drain a gateway; its LUNs move to the other gateways
    drain_gateway(gateway: &str) -> () = operate(Post, "/gateways/{gateway}/drain");
    /// Resume a drained gateway
    resume_gateway(gateway: &str) -> () = operate(Post, "/gateways/{gateway}/resume");
    /// Remove a gateway that is down from the group
    remove_gateway(gateway: &str) -> () = govern(Delete, "/gateways/{gateway}");
    /// Choose the gateway that owns an RBD device
    set_device_owner(device: &str) body(DeviceOwner) -> () = operate(Put, "/devices/{device}/owner");
    /// Create a gateway group with this host as its first gateway
    create_gateway_group() body(NewGatewayGroup) -> Applied = govern(Post, "/gateway-group");
    /// Change this gateway's addresses or Ceph credentials
    change_gateway() body(GatewayChange) -> Applied = govern(Patch, "/gateway-group");
    /// Create a join token for the gateway group
    gateway_token() -> GatewayToken = govern(Post, "/gateway-group/token");
    /// Replace the recovery key and the secret of the gateway group
    gateway_recovery_key() -> GatewayToken = govern(Post, "/gateway-group/recovery-key");
    /// Join a gateway group
    join_gateway_group() body(JoinGatewayGroup) -> Applied = govern(Post, "/gateway-group/join");
    /// Leave the gateway group; the RBD images are kept
    leave_gateway_group() body(LeaveGatewayGroup) -> Applied = govern(Post, "/gateway-group/leave");
}
