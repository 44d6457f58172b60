/** The manual: its table of contents at `/manual`, and a page at `/manual/PAGE` or `/manual/PAGE#ANCHOR`. */

import { Content, PageSection } from "@patternfly/react-core";
import { Link, useLocation } from "wouter";
import { View } from "../parts/view";
import Document from "./manual/document";

/** The name, title and summary of each page, by section. */
const CONTENTS = {
  Guides: [
    ["getting-started", "Getting started", "from the packages to a restored VM"],
    ["install", "Installation", "packages, ports and sizing"],
    ["upgrade", "Upgrades", "new releases, feature levels and compatibility"],
    ["site", "One site", "setting up all hosts at once, and managing them with one sign-in"],
    ["host-setup", "Host networks and disks", "bridges, bonds, VLANs, unused disks and shares"],
    ["san", "iSCSI SAN", "targets, LUNs, CHAP, cache modes, reservations and multipath"],
    ["replicated-storage", "Replicated storage", "two or three servers without a single point of failure"],
    ["array", "Two servers and an array", "a disk witness, and pools on an iSCSI array or NFS"],
    ["ceph", "Ceph gateways", "highly available LUNs on RBD images"],
    ["snapshots", "Snapshots and clones", "rollback, schedules, locks and changed-block tracking"],
    ["backup", "LUN backup", "repositories, verification and restore"],
    ["initiators", "Initiators", "connecting Windows, Linux and hypervisors"],
    ["windows-cluster", "Windows failover cluster", "a Sanctum SAN for Hyper-V, and Hyper-V's terms beside ours"],
    ["cluster", "Failover cluster", "nodes, quorum, cluster disks and roles"],
    ["maintenance", "Cluster maintenance", "draining, maintenance mode and stopping a site"],
    ["pools", "Storage pools", "quotas, and disks that a cluster creates itself"],
    ["vms", "Virtual machines", "creating VMs, consoles and live migration"],
    ["vm-import", "Moving in from Hyper-V and VMware", "import, export and the ISO library"],
    ["windows-guests", "Windows guests", "presets, Secure Boot, TPM and drivers"],
    ["vm-templates", "Templates and clones", "new VMs from a template, with cloud-init"],
    ["vm-devices", "VM disks and NICs", "hot-plug, discs, VLANs and moving disks"],
    ["vm-backup", "VM snapshots and backups", "rollback, schedules and restore"],
    ["file-restore", "Restore single files", "from a backup or snapshot of a VM or LUN"],
    ["branch-cache", "Branch cache", "content servers, peers and hosted caches"],
    ["file-shares", "File shares", "read-only SMB shares with BranchCache"],
    ["administration", "Administration", "events, settings, certificates, policies and security"],
    ["health", "Health and capacity", "checks, free space, the dashboard and Prometheus"],
    ["alerts", "Alerts", "mail, syslog, chat services and webhooks"],
    ["certificates", "Certificates", "uploads, signing requests and ACME"],
    ["proxies", "Proxies", "an outgoing proxy, private certificates and nginx"],
    ["users", "Users and sign-in", "roles, API tokens, directories and two-factor authentication"],
    ["ansible", "Ansible", "a playbook that builds a site, and modules for daily work"],
    ["powershell", "PowerShell", "a module for LUNs, snapshots, VMs and health"],
    ["recovery", "Backup and recovery", "rebuilding a host or a cluster"],
    ["troubleshooting", "Troubleshooting", "diagnostic tools and common errors"],
    ["performance", "Performance", "measurements and how to repeat them"],
  ],
  Reference: [
    ["reference/cli", "Command line", "every command and option"],
    ["reference/settings", "Settings", "every key of the settings file"],
    ["reference/role-files", "Role files", "definitions of roles and VMs"],
    ["reference/iscsi", "iSCSI and SCSI details", "protocol features and behavior"],
    ["reference/branch-cache", "Branch cache details", "protocol features and behavior"],
    ["reference/security", "Security", "authentication, secrets and privileges"],
    ["reference/api", "Management API", "authentication and conventions"],
    ["reference/api-errors", "API errors", "error codes"],
    ["reference/limits", "Limits", "maximum sizes and counts"],
    ["reference/conformance", "Conformance", "supported standards"],
  ],
};

export default function Manual() {
  const [location] = useLocation();
  const [page, anchor] = location.slice(1).split("#");
  if (!page) return <Contents />;
  return (
    <PageSection isFilled>
      <Link href="/">Table of contents</Link>
      <Document page={page} anchor={anchor} />
    </PageSection>
  );
}

const Contents = () => (
  <View title="Manual">
    <Content>
      {Object.entries(CONTENTS).map(([section, pages]) => (
        <section key={section} className="full">
          <h2>{section}</h2>
          <ul>
            {pages.map(([page, title, summary]) => (
              <li key={page}>
                <Link href={`/${page}`}>{title}</Link>: {summary}
              </li>
            ))}
          </ul>
        </section>
      ))}
    </Content>
  </View>
);
