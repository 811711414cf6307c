{#- k8s_sls.applied adds this state to an orchestration. Salt reports one that was stopped as a success, but without its last state. -#}
The orchestration ran to its end:
  test.nop:
    - order: last
