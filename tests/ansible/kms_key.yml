- hosts: localhost
  connection: local
  gather_facts: false
  tasks:
    - amazon.aws.kms_key:
        alias: invoices
        description: Invoices of {{ team }}
        enable_key_rotation: true
        tags:
          team: "{{ team }}"
      register: managed

    - amazon.aws.kms_key_info:
        filters:
          alias: invoices
      register: found

    - ansible.builtin.assert:
        that:
          - managed.key_arn.startswith("arn:aws:kms:eu-west-1:")
          - found.kms_keys | map(attribute="key_arn") == [managed.key_arn]
          - found.kms_keys[0].enable_key_rotation
          - found.kms_keys[0].tags.team == team
          - found.kms_keys[0].grants == []
