//! Edits of the region, VPCs, vSwitches and endpoint services.

use crate::name::{EndpointServiceName, VpcName, VswitchName};
use crate::network::{
    CIDRS_MAX, Cidr, EndpointService, Network, NetworkEdit, NetworkRefusal, ServiceEdit, VPCS_MAX,
    VSWITCHES_MAX, Vswitch,
};
use crate::outcome::Refusal;
use crate::record::{Holding, InstanceRecord, NodeRecord, Record as _};
use crate::state::{Fault, Read};

impl Network {
    /// Reads the instances that could keep an edit from being made.
    pub fn dependents(
        &self,
        state: &dyn Read,
        edit: &NetworkEdit,
    ) -> Result<Vec<InstanceRecord>, Fault> {
        match edit {
            NetworkEdit::Service(name, _) => {
                InstanceRecord::holding(state, Holding::Service(name), usize::MAX)
            }
            NetworkEdit::DeleteVpc(name) => InstanceRecord::holding(state, Holding::Vpc(name), 1),
            NetworkEdit::DeleteVswitch(name) => {
                let Some((vpc, vswitch)) = self.vswitch(name) else { return Ok(Vec::new()) };
                let held = InstanceRecord::addresses_near(state, [vswitch.cidr.0])?.into_iter();
                let inside = held.filter(|(address, _)| vswitch.cidr.contains(*address));
                match inside.map(|(_, holder)| holder).min() {
                    Some(first) => Ok(Vec::from_iter(InstanceRecord::load(state, &first)?)),
                    // An instance in a pod range holds no address.
                    None => InstanceRecord::holding(state, Holding::Vpc(vpc), usize::MAX),
                }
            }
            NetworkEdit::SetRegion(_)
            | NetworkEdit::CreateVpc(..)
            | NetworkEdit::UpdateVpc { .. }
            | NetworkEdit::CreateVswitch(..) => Ok(Vec::new()),
        }
    }

    /// Returns the network after an edit, given its [dependents](Self::dependents).
    pub fn edited(
        mut self,
        edit: NetworkEdit,
        nodes: &[NodeRecord],
        instances: &[InstanceRecord],
    ) -> Result<Self, Refusal> {
        match edit {
            NetworkEdit::Service(name, edit) => self.edit_service(name, edit, instances)?,
            NetworkEdit::SetRegion(region) => self.region = Some(region),
            NetworkEdit::CreateVpc(name, cidrs) => {
                if self.vpcs.insert(name.clone(), Default::default()).is_some() {
                    return Err(NetworkRefusal::Exists(format!("VPC {name}")).into());
                }
                check_limit(self.vpcs.len(), VPCS_MAX, "VPCs in a cluster")?;
                self.set_cidrs(&name, &[], &cidrs)?;
            }
            NetworkEdit::UpdateVpc { vpc: name, remove, add } => {
                self.set_cidrs(&name, &remove, &add)?;
                // A vSwitch would keep its part of the range in the VPC. Those of nodes need no
                // CIDR around them.
                let vpc = self.vpcs.get(&name).ok_or_else(|| NetworkRefusal::no_vpc(&name))?;
                for (vswitch, Vswitch { cidr, .. }) in &vpc.vswitches {
                    if let Some(removed) = remove.iter().find(|removed| removed.overlaps(*cidr))
                        && !vpc.cidrs.iter().any(|own| own.0.contains(&cidr.0))
                        && !nodes.iter().any(|node| is_of(node, vswitch, *cidr))
                    {
                        return Err(NetworkRefusal::InUse(
                            format!("CIDR {removed}"),
                            format!("vSwitch {vswitch}"),
                        )
                        .into());
                    }
                }
            }
            NetworkEdit::DeleteVpc(name) => {
                let vpc = self.vpcs.remove(&name).ok_or_else(|| NetworkRefusal::no_vpc(&name))?;
                let instance = instances
                    .iter()
                    .find(|instance| instance.settings.associated_vpcs().any(|vpc| *vpc == name));
                let vswitch =
                    vpc.vswitches.keys().next().map(|vswitch| format!("vSwitch {vswitch}"));
                if let Some(user) = vswitch
                    .or_else(|| instance.map(|instance| format!("instance {}", instance.name)))
                {
                    return Err(NetworkRefusal::InUse(format!("VPC {name}"), user).into());
                }
            }
            NetworkEdit::CreateVswitch(vpc_name, name, vswitch) => {
                if self.vswitch(&name).is_some() {
                    return Err(NetworkRefusal::Exists(format!("vSwitch {name}")).into());
                }
                check_limit(self.vswitches().count() + 1, VSWITCHES_MAX, "vSwitches in a cluster")?;
                self.check_apart_from_vswitches(vswitch.cidr)?;
                let vpc = self
                    .vpcs
                    .get_mut(&vpc_name)
                    .ok_or_else(|| NetworkRefusal::no_vpc(&vpc_name))?;
                if !vpc.cidrs.iter().any(|cidr| cidr.0.contains(&vswitch.cidr.0)) {
                    return Err(NetworkRefusal::OutsideVpc(vswitch.cidr, vpc_name).into());
                }
                vpc.vswitches.insert(name, vswitch);
            }
            NetworkEdit::DeleteVswitch(name) => {
                let removed = self.vpcs.values_mut().find_map(|vpc| vpc.vswitches.remove(&name));
                let cidr = removed.ok_or_else(|| NetworkRefusal::no_vswitch(&name))?.cidr;
                let node = nodes
                    .iter()
                    .find(|node| is_of(node, &name, cidr))
                    .map(|node| format!("node {}", node.id));
                let instance = instances.iter().find(|instance| {
                    let mut subnets =
                        instance.settings.placement.iter().flat_map(|place| &place.subnets);
                    instance.addresses().any(|address| cidr.contains(address))
                        || subnets
                            .any(|subnet| subnet.vswitch == name && subnet.addresses.is_empty())
                });
                if let Some(user) =
                    node.or_else(|| instance.map(|instance| format!("instance {}", instance.name)))
                {
                    return Err(NetworkRefusal::InUse(format!("vSwitch {name}"), user).into());
                }
            }
        }
        Ok(self)
    }

    fn set_cidrs(&mut self, name: &VpcName, remove: &[Cidr], add: &[Cidr]) -> Result<(), Refusal> {
        let mut cidrs =
            self.vpcs.get(name).ok_or_else(|| NetworkRefusal::no_vpc(name))?.cidrs.clone();
        if let Some(unknown) = remove.iter().find(|cidr| !cidrs.contains(cidr)) {
            return Err(NetworkRefusal::Missing(format!("CIDR {unknown} of VPC {name}")).into());
        }
        cidrs.retain(|cidr| !remove.contains(cidr));
        for &new in add {
            self.check_apart_from_other_vpcs(new, name)?;
            match cidrs.iter().find(|own| own.overlaps(new)) {
                Some(own) if *own == new => {}
                Some(own) => {
                    return Err(NetworkRefusal::Overlaps(new, *own, format!("VPC {name}")).into());
                }
                None => cidrs.push(new),
            }
            check_limit(cidrs.len(), CIDRS_MAX, "CIDRs in a VPC")?;
        }
        self.vpcs.entry(name.clone()).or_default().cidrs = cidrs;
        Ok(())
    }

    fn edit_service(
        &mut self,
        name: EndpointServiceName,
        edit: ServiceEdit,
        instances: &[InstanceRecord],
    ) -> Result<(), Refusal> {
        let described = || format!("endpoint service {name}");
        let edited = match (edit, self.endpoint_services.remove(&name)) {
            (ServiceEdit::Create(new), None) => Some(new),
            (ServiceEdit::Create(_), Some(_)) => {
                return Err(NetworkRefusal::Exists(described()).into());
            }
            (_, None) => return Err(NetworkRefusal::no_service(&name).into()),
            (ServiceEdit::Delete, Some(_)) => None,
            (ServiceEdit::Update { allow, disallow, auto_accept }, Some(mut service)) => {
                service.allowed.extend(allow);
                service.allowed.retain(|id| !disallow.contains(id));
                service.auto_accept = auto_accept.unwrap_or(service.auto_accept);
                Some(service)
            }
        };
        let is_cut_off = |user: &&InstanceRecord| {
            edited.as_ref().is_none_or(|service| !service.allowed.contains(&user.id))
        };
        if let Some(user) = EndpointService::users(&name, instances).find(is_cut_off) {
            return Err(NetworkRefusal::InUse(
                described(),
                format!("instance {}; disconnect it first", user.name),
            )
            .into());
        }
        if let Some(service) = edited {
            check_limit(
                service.allowed.len(),
                EndpointService::ALLOWED_MAX,
                "instances that an endpoint service allows",
            )?;
            self.endpoint_services.insert(name, service);
        }
        check_limit(
            self.endpoint_services.len(),
            EndpointService::MAX,
            "endpoint services in a cluster",
        )
    }
}

fn is_of(node: &NodeRecord, vswitch: &VswitchName, cidr: Cidr) -> bool {
    node.placement.vswitch == *vswitch && node.placement.cidr.trunc() == cidr.0
}

fn check_limit(count: usize, max: usize, what: &str) -> Result<(), Refusal> {
    if count <= max {
        Ok(())
    } else {
        Err(Refusal::LimitReached { what: what.to_owned(), max: max as u64 })
    }
}
