- hosts: localhost
  gather_facts: false
  collections: [community.hashi_vault]
  tasks:
    - vault_token_create: { ttl: 10m }
      register: child
    - vault_write:
        token: "{{ child | community.hashi_vault.vault_login_token }}"
        path: kv/db
        data:
          password: "{{ lookup('community.hashi_vault.vault_kv2_get', 'play/db', auth_method='approle').secret.password }}"
    - vault_kv1_get: { path: db }
      register: old
    - vault_kv2_write: { path: play/copy, data: "{{ old.secret }}" }
