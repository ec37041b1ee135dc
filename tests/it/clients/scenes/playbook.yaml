- hosts: localhost
  gather_facts: false
  tasks:
    - when: wanted
      block:
        - community.docker.docker_network: {name: site, ipam_config: [{subnet: 10.45.0.0/24}]}
        - community.docker.docker_volume: {name: pages, labels: {kept: "yes"}}
        - community.docker.docker_container:
            name: site
            image: example/nginx
            networks: [{name: site, aliases: [www], ipv4_address: 10.45.0.5}]
            published_ports: ["8081:80"]
            volumes: ["pages:/usr/share/nginx/html"]
            env: {STAGE: test}
            memory: 64M
            restart_policy: unless-stopped
            healthcheck: {test: [CMD, "true"], interval: 5s}
    - when: not wanted
      block:
        - community.docker.docker_container: {name: site, state: absent}
        - community.docker.docker_volume: {name: pages, state: absent}
        - community.docker.docker_network: {name: site, state: absent}
