---
# Builds a site from the groups sanctum_nodes, sanctum_sans and sanctum_witnesses. See docs/ansible.md for the variables.
- name: Build a Sanctum site
  hosts: ~sanctum_(nodes|sans|witnesses)$
  gather_facts: false
  any_errors_fatal: true
  vars:
    role: "{{ 'node' if 'sanctum_nodes' in group_names else 'san' if 'sanctum_sans' in group_names else 'witness' }}"
    # The node that receives the requests. A new node must join the existing site, wherever the inventory lists it.
    first_node: "{{ (groups.sanctum_nodes | select('in', groups.sanctum_members | default([])) | list + groups.sanctum_nodes) | first }}"
    is_member: "{{ 'sanctum_members' in group_names }}"
  tasks:
    - name: Check the inventory
      ansible.builtin.assert:
        that:
          - sanctum_site is defined
          - groups.sanctum_nodes | default([]) | length > 0
          - groups.sanctum_nodes | difference(ansible_play_hosts) | length == 0
        fail_msg: Set sanctum_site, and run the playbook on all hosts of the group sanctum_nodes.
        quiet: true

    - name: Find out whether the service is set up
      ansible.builtin.stat:
        path: /var/lib/sanctum/{{ role }}/settings/current.toml
      register: set_up

    - name: Read the service's state
      sanctum.sanctum.facts:
        role: "{{ role }}"
      register: service
      when: set_up.stat.exists

    - name: Find the members of the site
      vars:
        site: "{{ service.ansible_facts.sanctum.site }}"
      when: set_up.stat.exists and (site.name or site.managed_by)
      block:
        - name: Check that the host belongs to no other site
          ansible.builtin.assert:
            that: (site.name or site.managed_by) == sanctum_site
            fail_msg: This host belongs to site {{ site.name or site.managed_by }}, not to {{ sanctum_site }}.
            quiet: true

        - name: Record the member
          ansible.builtin.group_by:
            key: sanctum_members
          changed_when: false

    - name: Prepare the new hosts
      when: not is_member
      block:
        - name: Set up the services, and create a token
          ansible.builtin.command:
            argv: >-
              {{ ['sanctum', 'site', 'prepare', '--json']
                 + ([] if role == 'node' else ['--' ~ role])
                 + (['--bridge=' ~ sanctum_bridge] if role == 'node' and sanctum_bridge is defined else [])
                 + sanctum_listen | default([]) | map('regex_replace', '^', '--listen=') | list }}
          register: prepared
          changed_when: true
          failed_when: false
          no_log: true

        # The task above hides its whole result, because its standard output has the token.
        - name: Report the result
          ansible.builtin.assert:
            that: ansible_check_mode or prepared.rc == 0
            fail_msg: "sanctum site prepare failed: {{ prepared.stderr | default('', true) or prepared.msg | default('') }}"
            quiet: true
          changed_when: ansible_check_mode

    # Check mode cannot look into a site that does not exist yet.
    - name: Configure the site
      when: inventory_hostname == first_node and (is_member or not ansible_check_mode)
      block:
        - name: Create the site, and add the new hosts
          sanctum.sanctum.site:
            name: "{{ sanctum_site }}"
            addresses: "{{ sanctum_addresses | default(omit) }}"
            tokens: >-
              {{ ansible_play_hosts | reject('eq', first_node) | map('extract', hostvars, 'prepared')
                 | map(attribute='stdout', default='') | select | map('from_json') | flatten | map(attribute='token') | list }}

        # Each loop runs over names, because Ansible logs its items, and the options can contain secrets.
        - name: Create the pools
          sanctum.sanctum.pool:
            name: "{{ item }}"
          module_defaults:
            sanctum.sanctum.pool: "{{ sanctum_pools[item] }}"
          loop: "{{ sanctum_pools | default({}) | list }}"

        - name: Manage the LUNs
          sanctum.sanctum.lun:
            name: "{{ item }}"
          module_defaults:
            sanctum.sanctum.lun: "{{ sanctum_luns[item] }}"
          loop: "{{ sanctum_luns | default({}) | list }}"

        - name: Manage the VMs
          sanctum.sanctum.vm:
            name: "{{ item }}"
          module_defaults:
            sanctum.sanctum.vm: "{{ sanctum_vms[item] }}"
          loop: "{{ sanctum_vms | default({}) | list }}"

        - name: Manage the schedules
          sanctum.sanctum.schedule:
            name: "{{ item }}"
          module_defaults:
            sanctum.sanctum.schedule: "{{ sanctum_schedules[item] }}"
          loop: "{{ sanctum_schedules | default({}) | list }}"
